/**
 * `ananta scope tcp` on a client of a whole site. Each test breaks one thing, and the command names it. The backends
 * answer on BACKEND_PORT.
 */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { unzip } from "../kit/unzip.js";
import { ananta, type Run } from "./desk.js";
import { poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const DIPS = ["10.0.1.1", "10.0.2.1"];
const RULE = `tcp/80 -> web:${BACKEND_PORT}`;
const HEALTH_CHECK = {
  protocol: "tcp",
  intervalSeconds: 1,
  timeoutSeconds: 1,
  healthyThreshold: 1,
  unhealthyThreshold: 2,
};

const web = (spec: ApiObject["backendPool"] = {}): ApiObject =>
  poolObject("web", DIPS, { probe: HEALTH_CHECK, ...spec });
const vip = (rule = RULE, spec: ApiObject["vip"] = {}): ApiObject =>
  vipObject("web", VIP, { rules: [ruleObject(rule)], ...spec });

interface Report {
  readonly outcome: string;
  readonly cause: string;
  readonly hop: string;
  readonly text: string;
}

interface DatagramReport {
  readonly outcome: string;
  readonly datagram: { readonly answer: string };
  readonly counters: readonly { readonly hop: string; readonly before: number; readonly after: number }[];
}

interface Hairpins {
  readonly connections: readonly { readonly result: string }[];
  readonly hairpinsDropped: number;
}

describe("scope", () => {
  let site: WholeSite;
  const scope = (words = `tcp ${VIP} 80`, client = site.clients[0]!): Promise<Run> =>
    ananta(site, client, `scope ${words}`);
  const reported = async (words?: string): Promise<Report & { readonly code: number }> => {
    const { code, out, err } = await scope(`${words ?? `tcp ${VIP} 80`} -o json`);
    expect(err).toBe("");
    return { code, ...(JSON.parse(out) as Report) };
  };
  const archived = async (path: string): Promise<ReturnType<typeof unzip>> => {
    const file = await site.world.run(site.world.env("desk").disk.openFile(path));
    const bytes = await site.world.run(file.size().then((size) => file.readAt(0, size)));
    await site.world.run(file.close());
    return unzip(bytes);
  };

  beforeAll(async () => {
    const hosts = DIPS.map((dip) => [dip]);
    site = await WholeSite.start({ name: "scope tcp", hosts, muxes: 2 }, web(), vip());
    await site.advance(3_000);
  });
  afterAll(() => site.stop());

  it("says that a healthy service is in order", async () => {
    const { code, out } = await scope();
    expect(out).toMatch(/^L4 OK: 8 of 8 connections to 203\.0\.113\.10:80 opened, the slowest in \d+ ms\n/);
    expect(code).toBe(0);
    const failed = await ananta(site, site.clients[0]!, "flow list --failed -o json");
    expect(JSON.parse(failed.out), "the test closes its connections").toMatchObject({ items: [] });
  });

  it("names the health check that fails while the service answers", async () => {
    await site.apply(web({ probe: { ...HEALTH_CHECK, port: 9_999 }, allDown: "drop" }));
    await site.advance(4_000);
    expect(await reported()).toMatchObject({
      code: 1,
      outcome: "LB configuration",
      cause: "probe-down",
      hop: "machine",
    });
    await site.apply(web());
    await site.advance(3_000);
  });

  it("says why a pool serves although all its members are down", async () => {
    await site.apply(web({ probe: { protocol: "tcp", port: 81 } }));
    await site.advance(11_000);
    const { code, out } = await scope();
    expect(out).toContain("No member is up, so members that are down get connections (allDown: failOpen)");
    expect(code).toBe(0);
    expect((await scope("tcp web 80 --from 198.51.100.77")).out).toContain("203.0.113.10:80 may fail");
    const direct = { name: "direct", protocol: "tcp", ports: "50000-50001", pool: "web", backendPort: BACKEND_PORT };
    await site.apply(vip(RULE, { inboundNat: [direct] }));
    const ofNat = await scope(`tcp ${VIP} 50000`);
    expect([ofNat.code, ofNat.out.includes("failOpen")], "inbound NAT ignores health").toEqual([0, false]);
    await site.apply(web(), vip());
    await site.advance(3_000);
    expect((await scope()).out).not.toContain("failOpen");
  });

  it("names backends on which nothing listens", async () => {
    const backends = DIPS.map((_, at) => site.backend(at + 1));
    for (const backend of backends) backend.unlisten(BACKEND_PORT);
    await site.advance(4_000);
    const { text, ...report } = await reported();
    expect(report).toMatchObject({ code: 1, cause: "not-listening", hop: "machine" });
    expect(text).toBe(`${DIPS.join(", ")}: nothing listens on port ${BACKEND_PORT}`);
    for (const backend of backends) backend.listen(BACKEND_PORT, new IdentityServer());
    await site.advance(3_000);
  });

  it("names a security group that does not let the client in", async () => {
    const group = (peer: string): ApiObject => ({
      metadata: { name: "guard", tenant: "default" },
      securityGroup: {
        rules: [
          { direction: "in", protocol: "tcp", peer, action: "allow", priority: 100 },
          { direction: "in", protocol: "tcp", peer: "probe", action: "allow", priority: 110 },
        ],
      },
    });
    await site.apply(group("192.0.2.0/24"), web({ securityGroups: ["guard"] }));
    await site.advance(3_000);
    expect(await reported()).toMatchObject({ code: 1, cause: "security-group", hop: "host" });
    await site.apply(group("198.51.100.0/24"));
    expect((await scope()).code).toBe(0);
    await site.apply(web());
  });

  it("names the port of the backend that answers when the rule has a wrong one", async () => {
    await site.apply(web({ probe: { ...HEALTH_CHECK, port: BACKEND_PORT } }), vip("tcp/80 -> web:8081"));
    const { text, ...report } = await reported();
    expect(report).toMatchObject({ code: 1, cause: "wrong-backend-port", hop: "machine" });
    expect(text).toContain(`nothing listens on port 8081, but port ${BACKEND_PORT} answers`);
    await site.apply(web(), vip());
  });

  it("warns a member of the pool, and names the connections that lead back to it with --force", async () => {
    const member = site.backend(1);
    const warned = await scope(`tcp ${VIP} 80`, member);
    expect(warned.code).toBe(1);
    expect(warned.err).toContain("this machine is 10.0.1.1, a member of the VIP's own pool");
    const withoutVip = await scope(`tcp ${VIP} 80 --force -o json`, member);
    expect(JSON.parse(withoutVip.out)).toMatchObject({ cause: "no-outbound-vip", hop: "MUX" });
    // Packets to an internal VIP keep their source address.
    await site.apply(vip(RULE, { hairpin: "drop", scope: "internal" }));
    await site.advance(1_000);
    const forced = await scope(`tcp ${VIP} 80 --attempts 40 --force -o json`, member);
    const { connections, hairpinsDropped, ...said } = JSON.parse(forced.out) as Hairpins;
    expect(said).toMatchObject({ cause: "own-member", outcome: "LB configuration" });
    const failed = connections.filter(({ result }) => result !== "open").length;
    expect([failed > 0, failed < 40, hairpinsDropped]).toEqual([true, true, failed]);
    expect(forced.code).toBe(1);
    await site.apply(vip());
  });

  it("names a port that the VIP does not serve, and an address that is no VIP", async () => {
    expect(await reported(`tcp ${VIP} 81`)).toMatchObject({ code: 1, cause: "wrong-vip-port", hop: "client" });
    expect(await reported("tcp 203.0.113.99 80")).toMatchObject({ code: 1, cause: "no-vip", hop: "client" });
  });

  it("proves at MUX, host and backend that a datagram arrived, although the service sends no answer", async () => {
    const port = 9_000 as Port;
    const got: string[] = [];
    for (const host of [1, 2])
      site.backend(host).listenUdp(port, (payload) => got.push(new TextDecoder().decode(payload)));
    await site.apply(vip(RULE, { rules: [ruleObject(RULE), ruleObject(`udp/90 -> web:${port}`)] }));
    const { code, out } = await scope(`udp ${VIP} 90 --payload test-message -o json`);
    const { outcome, datagram, counters } = JSON.parse(out) as DatagramReport;
    expect([code, outcome, datagram.answer, got]).toEqual([0, "L4 OK", "silent", ["test-message"]]);
    expect(counters.map(({ hop, before, after }) => `${hop} +${after - before}`)).toEqual([
      "MUX +1",
      "host +1",
      "machine +1",
    ]);
    const wrongPort = (await scope(`udp ${VIP} 80`)).out;
    expect(wrongPort).toContain("got no answer\n");
    expect(wrongPort).toContain("it serves TCP port 80 and UDP port 90");
    expect((await scope(`udp ${VIP} 90 --report datagram.zip`)).code).toBe(0);
    const captured = (await archived("datagram.zip")).get("capture/packets.pcapng") ?? "";
    expect(captured).toContain("as the router sent it");
    expect(captured, "the datagram's content").not.toContain("ananta scope");
    await site.apply(vip());
  });

  it("writes an archive with the result, the configuration, the state and the history", async () => {
    const { code, err } = await scope(`tcp ${VIP} 80 --report report.zip`);
    expect([code, err]).toEqual([0, "report written to report.zip\n"]);
    const again = await scope(`tcp ${VIP} 80 --report report.zip`);
    expect(again, "refused before the test").toMatchObject({ code: 1, out: "" });
    expect(again.err).toContain("report.zip exists already");
    const files = await archived("report.zip");
    expect(files.get("README.txt")).toContain(`ananta scope tcp ${VIP} 80`);
    expect(files.get("result.txt")).toMatch(/^L4 OK/);
    expect(files.get("goal/pool.yaml")).toContain("kind: BackendPool");
    expect(files.get("actual/pool-health.txt")).toContain("10.0.2.1");
    expect(files.get("actual/sockets-10.0.1.1.txt")).toContain("does not see into 10.0.1.1");
    expect(files.get("history/probes.txt")).toMatch(/10\.0\.1\.1 {2}unhealthy: connection refused\n/);
    expect(files.get("flows/flow-1.txt")).toContain("198.51.100.10");
    expect(files.get("capture/log.txt")).toMatch(/stopped with [1-9]\d* packets/);
    expect(files.get("capture/packets.pcapng")?.length).toBeGreaterThan(500);
  });

  it("names a dead MUX beside a service that is in order", async () => {
    site.killMux(2);
    await site.advance(5_000);
    const { code, out } = await scope();
    expect([code, /Also noticed:\n {2}MUX mux-2 is lost/.test(out)]).toEqual([0, true]);
  });

  it("answers for another client without a connection", async () => {
    const { code, out } = await scope(`tcp web 80 --from 198.51.100.77`);
    expect([code, out.split(",")[0]]).toEqual([0, "L4 OK: a new connection to 203.0.113.10:80 would open"]);
    expect((await scope(`tcp web 80 --from nowhere`)).code).toBe(2);
  });
});
