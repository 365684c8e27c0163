/** Faults that only an agent or a MUX knows, on their way to `ananta status` and `ananta scope`. */
import { expect, it } from "vitest";
import { PortReporter } from "../../agent/control/port-reporter.js";
import { clusterView } from "../../cli/status/cluster-view.js";
import { finding, diagnosis, withSiteFaults } from "../../cli/scope/diagnosis.js";
import type { HostId } from "../../lib/core/brands.js";
import { PortReports } from "../../manager/projection/port-reports.js";
import { ananta } from "../../proto/gen/wire.js";
import { virtualTime } from "../kit/virtual-time.js";
import { decoded } from "../kit/decoded.js";

function problemsOf(more: ananta.v1.ClusterStatusResponse.$Properties): readonly string[] {
  const answer = decoded(ananta.v1.ClusterStatusResponse, {
    identity: { node: "1" },
    role: "leader",
    replicas: [{ nodeId: 1, address: "m:1", membership: "voter" }],
    muxes: [{ name: "lb", state: "live", connectedHere: true }],
    ...more,
  });
  return clusterView([{ endpoint: "m:1", answer, error: null }], 0).problems;
}

it("an agent reports at once when it cannot forward and when it can again, and nothing in between", () => {
  const { clock } = virtualTime();
  const manager = new PortReports(clock);
  const agent = new PortReporter(
    { clock, certificateExpiresAtMs: () => 0, certificateLifetimeMs: () => 0 },
    { portsInUse: () => [], withoutPorts: () => [], otherRegionBytes: () => [] },
  );
  const heard: string[] = [];
  const send = ({ ports }: ananta.v1.AgentToManager.$Properties): void => {
    manager.receive(manager, 1 as HostId, decoded(ananta.v1.PortsInUse, ports!));
    heard.push(manager.problem(1 as HostId));
  };
  const streams = { active: { isBlocked: false, send } as never, standby: null };
  for (const problem of [null, "eth0 is\u001bdown", "eth0 is\u001bdown", null]) agent.setProblems(problem, [], streams);
  expect(heard).toEqual(["eth0 is down", ""]);
});

it("status gives a host's own reason before that of the MUXes, once for all hosts that share it", () => {
  const host = { problem: "router 10.0.0.1 does not answer on eth0", unreached: "the network drops the tunnel" };
  expect(problemsOf({ hosts: Array.from({ length: 7 }, (_, n) => ({ ...host, name: `h${n}` })) })).toEqual([
    "h0, h1, h2, h3, h4 and 2 more hosts: host cannot forward: router 10.0.0.1 does not answer on eth0",
  ]);
});

it("status shows the warnings of a MUX", () => {
  const counters = { warnings: ["BFD with 10.0.0.1 is down"] };
  expect(problemsOf({})).toEqual([]);
  expect(problemsOf({ muxes: [{ name: "lb", state: "live", connectedHere: true, counters }] })).toEqual([
    "MUX lb: BFD with 10.0.0.1 is down",
  ]);
});

it("scope blames the tunnel, not the host, if the host of a silent member answers the Managers", () => {
  const fault = { isOfTunnel: true, text: "the network drops the tunnel" };
  const hosts = [{ name: "web", silent: "", fault, backends: [{ tenant: "default", dip: "10.0.1.1" }] }];
  const causeFor = (dip: string) =>
    withSiteFaults(diagnosis(finding("host-silent", "silent", [dip]), []), { muxes: [], withoutPorts: [], hosts })
      .cause;
  expect(causeFor("10.0.1.1")).toMatchObject({ cause: "lost-before-host", text: "web: the network drops the tunnel" });
  expect(causeFor("10.0.2.1")?.cause).toBe("host-silent");
});
