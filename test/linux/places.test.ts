/** One Host Agent and the three places where services run. Everything works in each of them, over IPv4 and IPv6. */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { promisify } from "node:util";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import type { PoolId } from "../../lib/core/brands.js";
import { createRandom } from "../../lib/core/random.js";
import type { HostItem, SecurityRuleItem } from "../../lib/dataplane/host-items.js";
import { eventually } from "../kit/until.js";
import { SEED } from "../packet/packet-kit.js";
import { BareAgent } from "./bare-agent.js";
import { redirects } from "./fastpath-redirects.js";
import {
  CLIENT,
  CONFIG,
  DIPS,
  dipIdOf,
  FAMILIES,
  FASTPATH_KEY,
  HostSite,
  isLent,
  items,
  MUX_ID,
  PLACES,
  SERVICE,
} from "./host-site.js";
import { isRoot, needsRoot } from "./namespace.js";

const run = promisify(execFile);
const CASES = PLACES.flatMap((place) => FAMILIES.map((family) => [place.name, family, place] as const));
const ANY = { ipv4: "0.0.0.0/0", ipv6: "::/0" };

const random = createRandom(SEED);
const bytes = Uint8Array.from({ length: 4_000_000 }, () => random.below(256));
const hash = createHash("sha256").update(bytes).digest("hex");

describe.skipIf(!isRoot)(`backends behind a Host Agent (${needsRoot})`, () => {
  let site: HostSite;
  let agent: BareAgent;

  beforeAll(async () => {
    site = new HostSite();
    await site.serve(site.outside, CLIENT);
    for (const place of PLACES) await site.serve(site.networkOf(place), place.dips);
    agent = await BareAgent.start({ config: CONFIG, dips: DIPS, items: items() });
  });
  afterAll(() => {
    agent.stop();
    site.close();
  });

  describe.each(CASES)("%s, %s", (_name, family, place) => {
    const vip = place.vips[family];
    const dip = place.dips[family];
    const dipId = dipIdOf(dip);
    const where = (): ReturnType<HostSite["networkOf"]> => site.networkOf(place);
    const drops = (): number => agent.dataplane.telemetry.counters().drops.security_group;
    const guarded = (...rules: readonly Partial<SecurityRuleItem>[]): readonly HostItem[] => [
      ...items(["default/guard"]),
      {
        kind: "group",
        group: "default/guard",
        rules: rules.map((rule) => ({
          direction: "in",
          protocol: "all",
          ports: [],
          peer: ANY[family],
          action: "allow",
          priority: 100,
          ...rule,
        })),
      },
    ];
    afterEach(() => {
      agent.apply(items());
    });

    it("answers clients through its VIP, by TCP and UDP, and sees their addresses", async () => {
      const call = await site.call(site.outside, vip, 80);
      expect(call.peer.address).toBe(CLIENT[family]);
      expect(await call.echo("hello")).toBe("hello");
      expect(await site.ask(site.outside, vip, 80)).toBe(CLIENT[family]);
    });

    it("gets new flows from the kernel, also with security groups", async () => {
      agent.apply(guarded({ protocol: "all" }));
      const tracked = (): number => agent.dataplane.pipelinePackets().tracked;
      for (const [begin, packets] of [
        [() => site.ask(site.outside, vip, 80), 2],
        [() => site.call(site.outside, vip, 80), 3],
      ] as const) {
        const before = tracked();
        await begin();
        await eventually(() => expect(tracked()).toBeGreaterThanOrEqual(before + packets));
      }
    });

    it("carries 4 MB in both directions", async () => {
      expect(await (await site.call(site.outside, vip, 80)).hashOfEcho(bytes)).toBe(hash);
    });

    it("reaches external services from its VIP, by TCP, UDP and ping", async () => {
      const { peer } = await site.call(where(), CLIENT[family], SERVICE);
      expect([peer.address, isLent(peer.port)]).toEqual([vip, true]);
      expect(await site.ask(where(), CLIENT[family], SERVICE)).toBe(vip);
      for (const size of [56, 1_472, 3_000]) {
        const { stdout } = await where().run(() => run("ping", ["-c1", "-W20", `-s${size}`, CLIENT[family]]));
        expect(stdout).toContain(" 0% packet loss");
      }
    });

    it("answers each ping from the address that was asked, with a rule for all protocols", async () => {
      const allPorts = items().flatMap((item) => (item.kind === "endpoint" ? { ...item, port: 0, dipPort: 0 } : []));
      agent.apply([...items(), ...allPorts]);
      for (const address of place.nic === null ? [vip, dip, vip] : [vip]) {
        const { stdout } = await site.outside.run(() => run("ping", ["-nc1", "-W20", "-I", CLIENT[family], address]));
        expect(stdout).toContain(`bytes from ${address}:`);
      }
    });

    it("reaches itself through its own VIP", async () => {
      const call = await site.call(where(), vip, 80);
      expect(await call.echo("it is me")).toBe("it is me");
    });

    it("is protected by security groups, inbound and outbound", async () => {
      agent.apply(guarded({ protocol: "udp" }, { direction: "out", protocol: "udp" }));
      const before = drops();
      const calls = [await site.knock(site.outside, vip, 80), await site.knock(where(), CLIENT[family], SERVICE)];
      await eventually(() => {
        expect(drops()).toBeGreaterThanOrEqual(before + 2);
      });
      expect(await site.ask(site.outside, vip, 80)).toBe(CLIENT[family]);
      expect(await site.ask(where(), CLIENT[family], SERVICE)).toBe(vip);
      expect(calls.every(({ connecting }) => connecting)).toBe(true);
      for (const call of calls) call.destroy();
    });

    it("answers health checks, and is unhealthy when its service does not respond", async () => {
      const healthCheck = (poolId: number, protocol: "tcp" | "udp", port: number): HostItem => ({
        kind: "probe",
        poolId: poolId as PoolId,
        dipId,
        protocol,
        port,
        intervalSeconds: 1,
        timeoutSeconds: 1,
        healthyThreshold: 1,
        unhealthyThreshold: 1,
        ...(protocol === "udp" ? { send: "00" } : {}),
      });
      agent.apply([
        ...items(),
        healthCheck(1, "tcp", SERVICE),
        healthCheck(2, "udp", SERVICE),
        healthCheck(3, "tcp", 9),
      ]);
      await eventually(() => {
        const states = agent.health.states().map(({ poolId, healthy }) => [poolId, healthy]);
        expect(states.sort()).toEqual([
          [1, true],
          [2, true],
          [3, false],
        ]);
      });
    });

    it("exchanges packets directly with a backend of another host (FastPath)", async () => {
      const other = PLACES[(PLACES.indexOf(place) + 1) % PLACES.length]!;
      const call = await site.call(where(), other.vips[family], 80);
      expect(call.peer.address).toBe(vip);
      const peer = other.dips[family];
      const before = agent.dataplane.fastpath();
      for (const packet of redirects({
        initiator: { vip, port: call.peer.port, dip, dipId },
        responder: { vip: other.vips[family], port: 80, dip: peer, dipId: dipIdOf(peer) },
        mux: { muxId: MUX_ID, address: CONFIG.router!, addressIpv6: CONFIG.routerIpv6! },
        key: FASTPATH_KEY,
      }))
        agent.hear(packet);
      expect(agent.dataplane.fastpath().redirected).toBe(before.redirected + 2);
      await eventually(async () => {
        expect(await call.echo("straight")).toBe("straight");
        expect(agent.dataplane.fastpath().sent).toBeGreaterThan(before.sent);
      });
      const { sent, received } = agent.dataplane.fastpath();
      expect(await call.hashOfEcho(bytes)).toBe(hash);
      const after = agent.dataplane.fastpath();
      // Both directions, in segments of about 1,400 bytes.
      expect(after.sent - sent).toBeGreaterThan((2 * bytes.length) / 1_500);
      expect(after.received - received).toBeGreaterThan((2 * bytes.length) / 1_500);
    });
  });
});
