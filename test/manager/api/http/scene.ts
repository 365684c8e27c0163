/** Three Managers on virtual time, and calls to the HTTP API of one that does not lead. */
import { parseIdentity } from "../../../../lib/core/identity.js";
import { httpCall, type HttpOptions, VirtualHttpCall } from "../../../kit/virtual-http.js";
import { testSeed, VirtualWorld } from "../../../kit/virtual-world.js";
import { VirtualManagers } from "../../../site/virtual-managers.js";

export const POOLS = "/v1/tenants/default/backendpools";

export const identity = (path: string) => parseIdentity(`spiffe://site/${path}`);

export const poolDocument = (name: string, spec: object = {}, metadata: object = {}) => ({
  apiVersion: "ananta/v1",
  kind: "BackendPool",
  metadata: { name, ...metadata },
  spec: { members: [], ...spec },
});

export async function httpScene(name: string) {
  const world = new VirtualWorld({ seed: testSeed(name) });
  const managers = new VirtualManagers(world, { count: 3 });
  await managers.startAll();
  await world.advance(500);
  const id = managers.leader() === 1 ? 2 : 1;
  const address = `manager-${id}:7400`;
  return {
    world,
    managers,
    id,
    http: (request: string, options?: HttpOptions) => httpCall(world, address, request, options),
    /** Does not wait for the answer. */
    begin: (request: string, options?: HttpOptions) => new VirtualHttpCall(world, address, request, options),
  };
}
