import { expect, test } from "vitest";
import type { IpAddress } from "../../../lib/core/brands.js";
import { type AddressFacts, foreignAddress } from "../../../manager/regions/foreign-addresses.js";

/** Every tenant has the address space 10.1.0.0/16. A host runs 10.9.0.1 for the bank. */
const state = {
  vipAt: () => null,
  dipAtLocator: () => null,
  object: (ref: object) => ({ kind: "Tenant", ref, spec: { addressSpaces: ["10.1.0.0/16"] } }),
  tenantsAt: (address: string) => (address === "10.9.0.1" ? ["bank"] : []),
} as unknown as AddressFacts;

test("only the default tenant checks private addresses of other regions, and never a backend of another tenant", () => {
  const refusal = (tenant: string, address: string): string | null =>
    foreignAddress(address as IpAddress, tenant, state);
  expect(refusal("default", "10.21.0.2")).toBeNull();
  expect(refusal("shop", "10.21.0.2")).toBe("outside the addressSpaces of tenant shop");
  expect(refusal("default", "10.9.0.1")).toBe("not an address of tenant default");
});
