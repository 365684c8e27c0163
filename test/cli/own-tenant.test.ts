/** Commands with the certificate of a tenant's operator. */
import { expect, test } from "vitest";
import { siteWithWeb } from "./cli-site.js";

const POOL = "{ apiVersion: ananta/v1, kind: BackendPool, metadata: { name: more }, spec: { members: [] } }";

test("names and files without a tenant mean that of the certificate, and --tenant wins", async () => {
  const site = await siteWithWeb("own tenant");
  const desk = { tenant: "bank", variables: { ANANTA_CERTIFICATES: "bob" }, files: { "pool.yaml": POOL } };
  expect((await site.run("get vips -o name", desk)).out).toBe("vip/dns\n");
  expect((await site.run("get vips -o name -t default", desk)).out).toBe("vip/web\n");
  await site.run("apply -f pool.yaml", desk);
  expect(site.stored).toContain("BackendPool/bank/more");
  await site.run("delete backendpool more", desk);
  expect(site.stored).not.toContain("BackendPool/bank/more");
  await site.whole.stop();
});
