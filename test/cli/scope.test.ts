/** The parts of `ananta scope` that need no packets. `test/site/scope` has the others. */
import { describe, expect, test } from "vitest";
import type { HostFacts } from "../../cli/scope/facts.js";
import { judgeOutbound } from "../../cli/scope/outbound.js";
import { symptom, SYMPTOMS } from "../../cli/scope/symptoms.js";
import { ananta } from "../../proto/gen/wire.js";
import type { TrialResult } from "../../lib/runtime/service-client.js";
import { operator, snat } from "../../lib/client/methods.js";
import { anantaAlone } from "../site/desk.js";
import { type CliSite, siteWithWeb } from "./cli-site.js";
import { decoded } from "../kit/decoded.js";

const RULE = { tenant: "default", pool: "web", rule: "p80" };

test("a symptom of HTTP, TLS or DNS is not made by the load balancer, and one of L4 may be", async () => {
  const http = await anantaAlone("scope --symptom http-503");
  expect(http.out).toContain("HTTP 503 is not made by the L4 load balancer");
  expect(http.out).toContain("behind the backend");
  expect(http.code).toBe(2);
  const codes = new Map<string, number>();
  for (const name of SYMPTOMS.slice(1)) codes.set(name, (await anantaAlone(`scope --symptom ${name}`)).code);
  const ours = [...codes].filter(([, code]) => code === 0).map(([name]) => name);
  expect(ours).toEqual(["connection-refused", "connection-reset", "timeout"]);
  expect([symptom("http-999"), symptom("toString")]).toEqual([null, null]);
});

test("a backend of the pool is warned before it sends anything", async () => {
  const site = await siteWithWeb("own member");
  site.services.addresses = () => ["127.0.0.1", "10.1.0.5"];
  const { code, err } = await site.run("scope tcp web 80");
  expect(err).toContain("this machine is 10.1.0.5, a member of the VIP's own pool");
  expect(code).toBe(1);
});

test("a joined server of the pool is warned, and its test goes on", async () => {
  const site = await siteWithWeb("own joined member");
  site.services.addresses = () => ["127.0.0.1", "10.1.0.5"];
  site.services.connect = () => Promise.resolve({ source: "10.1.0.5", sourcePort: 40_000, result: "open", tookMs: 1 });
  const members = [{ dip: "10.1.0.4", answered: true, packetsIn: 3 }];
  site.answer(operator.checkMembers, { ...RULE, members });
  const { code, err } = await site.run("scope tcp web 80", { hasJoined: true });
  expect(err).toMatch(/^warning: this machine is 10.1.0.5, a member of the VIP's own pool/);
  expect(code).toBe(0);
});

describe("connections that open", () => {
  const flow = { source: "198.51.100.10", sourcePort: 40_000, destination: "203.0.113.10", destinationPort: 80 };
  const start = async (name: string): Promise<CliSite> => {
    const site = await siteWithWeb(name);
    site.services.connect = () =>
      Promise.resolve({ source: flow.source, sourcePort: flow.sourcePort, result: "open", tookMs: 1 });
    site.answer(operator.checkMembers, { ...RULE, members: [{ dip: "10.1.0.4", answered: true }] });
    site.answer(operator.explainFlow, {});
    return site;
  };
  const said = async (site: CliSite, words = "tcp web 80"): Promise<readonly unknown[]> => {
    const { code, out } = await site.run(`scope ${words} -o json`);
    const { outcome, cause, text } = JSON.parse(out) as Record<string, unknown>;
    return [code, outcome, cause, text];
  };
  const fine = [0, "L4 OK", "", ""];
  const foreign = (why: string, address = "203.0.113.10"): readonly unknown[] => {
    return [1, "LB configuration", "foreign-answer", `something else answers at ${address}: ${why}`];
  };

  test("are not those of the site if no MUX and no host saw them", async () => {
    const site = await start("foreign answer");
    expect(await said(site)).toEqual(foreign("no MUX saw the connections"));
    expect(await said(site, "tcp web 80 --attempts 1")).toEqual(foreign("no MUX saw the connection"));
    site.answer(operator.checkMembers, {});
    expect(await said(site, "tcp web 81")).toEqual(foreign("VIP web has no rule for this port"));
    expect(await said(site, "tcp 203.0.113.99 80")).toEqual(foreign("no VIP has this address", "203.0.113.99"));
  });

  test("are in order if a host has a record, a MUX knows the flow, or the backend got packets", async () => {
    const site = await start("seen");
    site.reportFlows([{ flow }]);
    expect(await said(site), "record").toEqual(fine);
    site.reportFlows([]);
    site.answer(operator.explainFlow, { muxes: [{ mux: "mux-1", answered: true, inFlowTable: true }] });
    expect(await said(site), "MUX").toEqual(fine);
    site.answer(operator.explainFlow, {});
    site.answer(operator.checkMembers, { ...RULE, members: [{ dip: "10.1.0.4", answered: true, packetsIn: 3 }] });
    expect(await said(site), "machine").toEqual(fine);
  });

  test("are no reason to hide a dead MUX, also if an endpoint belongs to no Manager", async () => {
    const site = await start("more endpoints than Managers");
    site.reportFlows([{ flow }]);
    site.amend(operator.clusterStatus, ({ muxes }) => (muxes[0]!.connectedHere = false));
    const { out } = await site.run(`scope tcp web 80 --endpoints ${site.endpoints},manager-1:9`);
    expect(out).toContain("Also noticed:\n  MUX mux-1 holds a lease but is connected to no replica");
  });

  test("may be recorded a moment later", async () => {
    const site = await start("late record");
    let questions = 0;
    const record = (method: string): void => {
      if (method === "FindFlows" && ++questions === 3) site.reportFlows([{ flow }]);
    };
    site.everywhere(record);
    expect(await said(site)).toEqual(fine);
    expect(questions).toBe(3);
  });

  test("may have the address of a NAT, and no data", async () => {
    const site = await start("client behind a NAT");
    const behind = (count: number, firstByteAtMs = 0): ananta.v1.FlowRecord.$Properties[] =>
      Array.from({ length: count }, (_, at) => ({
        flow: { ...flow, source: "192.0.2.77", sourcePort: 1_024 + at },
        firstPacketAtMs: site.world.env("desk").clock.wallMs() + 1_000,
        client: { firstByteAtMs },
      }));
    site.reportFlows(behind(8));
    expect(await said(site)).toEqual(fine);
    site.reportFlows(behind(7));
    expect(await said(site), "too few").toEqual(foreign("no MUX saw the connections"));
    site.reportFlows(behind(8, 1));
    expect(await said(site), "with data").toEqual(foreign("no MUX saw the connections"));
  });

  test("may have come to a MUX or host that does not answer now", async () => {
    const site = await start("silent witnesses");
    site.answer(operator.explainFlow, { muxes: [{ mux: "mux-1", answered: false }] });
    expect(await said(site), "MUX").toEqual(fine);
    site.answer(operator.explainFlow, {});
    site.reportFlows([], ["host-2"]);
    expect(await said(site), "host").toEqual(fine);
  });
});

describe("connections that fail", () => {
  type Port = "open" | "refused" | "silent";
  const OWN = { source: "198.51.100.10", sourcePort: 40_000 };
  const start = async (name: string, result: TrialResult, ports: readonly Port[]): Promise<CliSite> => {
    const site = await siteWithWeb(name);
    site.services.connect = () => Promise.resolve({ ...OWN, result, tookMs: 1 });
    const members = ports.map((port, at) => {
      return { dip: `10.1.0.${at + 4}`, answered: true, port: 8_080, ports: [{ port: 8_080, result: port }] };
    });
    site.answer(operator.checkMembers, { ...RULE, members });
    site.answer(operator.explainFlow, {});
    return site;
  };
  const said = async (site: CliSite): Promise<Record<string, unknown>> => {
    const { out } = await site.run("scope tcp web 80 -o json");
    const { cause, hop, text, others } = JSON.parse(out) as Record<string, unknown>;
    return { cause, hop, text, others };
  };

  test("are explained by the members that refuse them, although the pool has healthy ones", async () => {
    const site = await start("half down", "refused", ["refused", "open", "refused"]);
    const text = "10.1.0.4, 10.1.0.6: nothing listens on port 8080";
    const expected = { cause: "not-listening", hop: "machine", text, others: [] };
    expect(await said(site)).toEqual(expected);
    site.services.connect = () => Promise.resolve({ source: "", sourcePort: 0, result: "refused", tookMs: 1 });
    expect(await said(site), "own address unknown").toEqual(expected);
    // The members have left the pool since, so new connections go to others.
    site.services.connect = () => Promise.resolve({ ...OWN, result: "refused", tookMs: 1 });
    site.answer(operator.explainFlow, { dip: "10.1.0.5", muxes: [{ mux: "mux-1", answered: true }] });
    expect(await said(site), "pool changed").toEqual(expected);
  });

  test("are never without a cause beside one that is known", async () => {
    const results: readonly TrialResult[] = ["refused", "silent", "unreachable", "reset"];
    for (const result of results)
      for (const port of ["refused", "silent"] as const) {
        const site = await start(`${result} ${port}`, result, [port, "open"]);
        site.services.connect = () =>
          Promise.resolve({ source: "", sourcePort: result === "unreachable" ? 1 : 0, result, tookMs: 1 });
        const { cause, hop } = await said(site);
        expect([cause, hop], `${result}, and a member is ${port}`).not.toContain("unknown");
      }
  });

  test("blame no part of the path without a known fault", async () => {
    const site = await start("no fault", "silent", ["open"]);
    expect(await said(site)).toMatchObject({ cause: "unknown", hop: "unknown", others: [] });
    const { out } = await site.run("scope tcp web 80");
    expect(out).toContain("no part of the path has a known fault");
    expect(out).not.toContain("Hop:");
  });

  test("blame the client only if it cannot send", async () => {
    const site = await start("no route", "unreachable", ["open"]);
    site.services.connect = () => Promise.resolve({ source: "", sourcePort: 0, result: "unreachable", tookMs: 0 });
    expect(await said(site)).toMatchObject({ cause: "not-sent", hop: "client" });
  });

  test("were refused by a backend that listens again, or by something else", async () => {
    const site = await start("refused before", "refused", ["open"]);
    const foreign = "something else answers at 203.0.113.10: no MUX saw the connections";
    expect(await said(site)).toMatchObject({ cause: "foreign-answer", text: foreign });
    site.answer(operator.explainFlow, {
      muxes: [{ mux: "mux-1", answered: true, inFlowTable: true, dip: "10.1.0.4" }],
    });
    expect(await said(site)).toMatchObject({ cause: "unknown", hop: "unknown" });
    const member = { dip: "10.1.0.4", answered: true, port: 8_080, ports: [{ port: 8_080, result: "open" }] };
    site.answer(operator.checkMembers, { ...RULE, members: [{ ...member, packetsIn: 1, packetsOut: 1 }] });
    const text = "10.1.0.4: it has refused a connection, and accepts others now";
    expect(await said(site)).toMatchObject({ cause: "not-listening", hop: "machine", text });
  });
});

describe("connections of a backend to the outside", () => {
  const backend = { tenant: "default", dip: "10.1.0.4" };
  const share = decoded(ananta.v1.SnatShare, { ...backend, host: "host-1", owned: 8, limit: 8 });
  const itsHost = { name: "host-1", silent: "", backends: [backend] };

  test("fail without a port, also if the host has more such backends than it lists", async () => {
    const site = await siteWithWeb("outbound");
    site.answer(snat.usage, { shares: [share] });
    expect((await site.run("scope outbound 10.1.0.4")).code).toBe(0);
    site.reportFlows([{ state: "snat_hold_expired" }, { state: "security_group" }, { state: "snat_hold_full" }]);
    const { code, out } = await site.run("scope outbound 10.1.0.4 -o json");
    expect([code, JSON.parse(out)]).toMatchObject([
      1,
      {
        cause: "snat-ports-exhausted",
        text: "10.1.0.4: gets no SNAT port: 2 connections failed lately; it owns 8 ports, the maximum of its VIP",
      },
    ]);
  });

  test("fail while the host is silent, or if no host runs the backend", () => {
    const silent = "host does not answer since 12:00:03";
    const cause = (hosts: readonly HostFacts[]) =>
      judgeOutbound(backend, { shares: [share], withoutPorts: [], hosts, failed: 0 }).cause;
    expect(cause([{ ...itsHost, silent }])).toMatchObject({
      cause: "host-silent",
      hop: "host",
      text: `host-1: ${silent}`,
    });
    expect(cause([{ ...itsHost, backends: [{ tenant: "red", dip: backend.dip }] }])).toMatchObject({
      cause: "no-host",
    });
    expect(cause([{ ...itsHost, backends: [{ tenant: null, dip: backend.dip }] }]), "an old replica").toBeNull();
  });

  test("are not confused with those of another tenant's backend with the same address", () => {
    const outcome = (host: string): string => {
      const withoutPorts = [
        { host, dip: backend.dip, text: "gets no SNAT port: 3 connections failed in the last 9 s" },
      ];
      return judgeOutbound(backend, { shares: [share], withoutPorts, hosts: [itsHost], failed: 0 }).outcome;
    };
    expect([outcome("host-1"), outcome("host-2")]).toEqual(["LB configuration", "L4 OK"]);
  });
});
