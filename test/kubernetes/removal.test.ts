/** A pod that ends takes its programs from the node only if Ananta is removed. */
import { expect, test } from "vitest";
import { ApiError, type KubernetesApi } from "../../kubernetes/api/api.js";
import { isRemoved } from "../../kubernetes/pods/removal.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";

const THERE = { metadata: {} };
const GOING = { metadata: { deletionTimestamp: "now" } };
const SILENT = new Error("the server is silent");

test.each([
  ["an upgrade", THERE, THERE, false],
  ["an API server that is away", SILENT, SILENT, false],
  ["an API server that is overloaded", THERE, new ApiError(429, "later"), false],
  ["a deleted DaemonSet", THERE, new ApiError(404, "not found"), true],
  ["a DaemonSet that waits for its pods", THERE, GOING, true],
  ["a deleted service account", new ApiError(401, "unknown"), new ApiError(401, "unknown"), true],
  ["a deleted namespace", GOING, THERE, true],
])("%s is told from the answers of the API server", async (_, namespace, daemonSet, expected) => {
  const api: KubernetesApi = {
    request: (_method, path) => {
      const answer = path.endsWith("/daemonsets/ananta-agent") ? daemonSet : namespace;
      return answer instanceof Error ? Promise.reject(answer) : Promise.resolve(answer);
    },
    watch: () => Promise.resolve(),
  };
  expect(await decide(api)).toBe(expected);
});

test.each([
  [401, 2],
  [403, 2],
  [403, 20],
])("status %i for the first %i requests is no removal", async (status, count) => {
  let asked = 0;
  const request = () => (asked++ < count ? Promise.reject(new ApiError(status, "not now")) : Promise.resolve(THERE));
  expect(await decide({ request, watch: () => Promise.resolve() })).toBe(false);
});

async function decide(api: KubernetesApi): Promise<boolean> {
  const world = new VirtualWorld({ seed: testSeed("removal") });
  return (await Promise.all([isRemoved(api, "ananta", "agent", world.env("pod").clock), world.advance(20_000)]))[0];
}
