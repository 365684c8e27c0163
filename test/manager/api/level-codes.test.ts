/** Error codes for objects that need a higher feature level. */
import { expect, test } from "vitest";
import { wireApplyObject } from "../../../lib/documents/wire.js";
import { CALL, edge, origins } from "../edge.js";
import { apiOf } from "../edge-api.js";
import { pool } from "../state/fixture.js";

const metadata = { name: "web" };

test.each([
  ["a Vip without an address", "INVALID_ARGUMENT", { metadata, vip: {} }],
  ["too many members", "INVALID_ARGUMENT", wireApplyObject(pool("web", ["10.0.0.1", "10.0.0.2"], { maxMembers: 1 }))],
  ["maxMembers 656", "INVALID_ARGUMENT", wireApplyObject(pool("web", [], { maxMembers: 656 }))],
  ["a later field", "FAILED_PRECONDITION", { metadata, vip: { address: "198.51.100.1", description: "shop" } }],
])("at level 1, %s is refused with %s, as in the releases", async (_what, code, object) => {
  const applied = apiOf(edge()).operator.apply({ origin: origins("desk")(), objects: [object] }, CALL);
  await expect(applied).rejects.toMatchObject({ code, message: expect.stringContaining("feature level") as string });
});
