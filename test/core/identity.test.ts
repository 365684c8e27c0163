import { describe, expect, it } from "vitest";
import { identityPath, identityUri, parseIdentity, ROLES } from "../../lib/core/identity.js";

describe("identities", () => {
  it("reads the SPIFFE ID of every role, and writes it back", () => {
    for (const role of ROLES) {
      const uri = `spiffe://site.example/${role}${role === "tenant" ? "/shop" : ""}/a-1`;
      const identity = parseIdentity(uri);
      expect(identity).toEqual({
        trustDomain: "site.example",
        role,
        tenant: role === "tenant" ? "shop" : null,
        name: "a-1",
      });
      expect(identityUri(identity!)).toBe(uri);
      expect(`spiffe://site.example/${identityPath(identity!)}`).toBe(uri);
    }
  });

  it.each([
    "",
    "https://site.example/host/a",
    "spiffe://site.example",
    "spiffe://site.example/host",
    "spiffe://site.example/host/",
    "spiffe://site.example/host/a/b",
    "spiffe://site.example/host/..",
    "spiffe://site.example/host/a%2Fb",
    "spiffe://site.example/tenant/a",
    "spiffe://Site.example/host/a",
    "spiffe://site.example:80/host/a",
    "spiffe://site.example/root/a",
    "spiffe:///host/a",
  ])("refuses %j", (uri) => {
    expect(parseIdentity(uri)).toBeNull();
  });
});
