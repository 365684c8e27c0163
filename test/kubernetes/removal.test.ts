/** A pod that ends takes its programs from the node only if Ananta is removed. */
import { expect, test } from "vitest";
import { ApiError, type KubernetesApi } from "../../kubernetes/api/api.js";
import { isRemoved } from "../../kubernetes/pods/removal.js";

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
  expect(await isRemoved(api, "ananta", "agent")).toBe(expected);
});
