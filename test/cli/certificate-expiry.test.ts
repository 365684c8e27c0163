import { expect, test } from "vitest";
import { clusterView } from "../../cli/status/cluster-view.js";
import { ananta } from "../../proto/gen/wire.js";
import { decoded } from "../kit/decoded.js";

const DAY_MS = 86_400_000;
const NOW_MS = 1_000 * DAY_MS;
const inDays = (days: number): number => NOW_MS + days * DAY_MS;

/** A healthy replica that knows the same MUX and hosts as the others, and certificates of those with a stream to it. */
function survey(node: number, expiresAtMs: number, hostExpiry: Readonly<Record<string, number>>) {
  const hosts = ["host-1", "host-2"].map((name) => ({ name, certificateExpiresAtMs: hostExpiry[name] ?? 0 }));
  const mux = { name: "mux-1", state: "live", connectedHere: true, counters: { certificateExpiresAtMs: inDays(1.5) } };
  const replicas = [1, 2].map((nodeId) => ({ nodeId, address: `m${nodeId}:1`, membership: "voter" }));
  const answer = { identity: { node: String(node) }, role: node === 1 ? "leader" : "follower", notVoting: "" };
  const state = { certificateExpiresAtMs: expiresAtMs, replicas, hosts, muxes: [mux], digest: "", appliedIndex: 1 };
  return {
    endpoint: `m${node}:1`,
    answer: decoded(ananta.v1.ClusterStatusResponse, { ...answer, ...state }),
    error: null,
  };
}

test("status warns of certificates that end within 14 days, whichever replica knows them", () => {
  const surveys = [
    survey(1, inDays(13.9), { "host-1": inDays(300) }),
    survey(2, inDays(14.1), { "host-2": inDays(-2) }),
  ];
  expect(clusterView(surveys, NOW_MS)).toMatchObject({
    health: "degraded",
    problems: [
      "the certificate of replica 1 expires in 13 days: renew it",
      "the certificate of MUX mux-1 expires in 1 day: renew it",
      "the certificate of host host-2 has expired: renew it",
    ],
  });
  expect(clusterView(surveys, NOW_MS - 20 * DAY_MS).health).toBe("healthy");
});

test.each([
  [0, 0],
  [40, 0],
  [46, 3],
])("%i minutes into certificates for an hour, status has %i warnings", (minutes, count) => {
  const times = { certificateExpiresAtMs: NOW_MS + 3_600_000, certificateLifetimeMs: 3_600_000 };
  const [first, second] = [survey(1, 0, {}), survey(2, 0, {})];
  const muxes = [decoded(ananta.v1.MuxStatus, { name: "mux-1", state: "live", connectedHere: true, counters: times })];
  Object.assign(first.answer, { muxes });
  Object.assign(second.answer, {
    ...times,
    muxes,
    hosts: [decoded(ananta.v1.HostStatus, { name: "host-1", ...times })],
  });
  const { problems } = clusterView([first, second], NOW_MS + minutes * 60_000);
  expect(problems.filter((problem) => problem.includes("certificate"))).toHaveLength(count);
});
