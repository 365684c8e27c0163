/**
 * The two formats of the tunnel in a whole site: MUXes choose the one that the network carries, hosts follow them, and
 * open connections go on when the format changes.
 */
import { describe, expect, it } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { BulkTransfer } from "../../sandbox/bulk-transfer.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { BACKEND_PORT, BULK_PORT } from "../../sandbox/site.js";
import type { TunnelSetting } from "../../mux/hosts/tunnel-plan.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite, type WholeSiteOptions } from "./whole-site.js";

const VIP = "203.0.113.10";
const VIP6 = "2001:db8:113::10";
const HOSTS = [["10.0.1.1"], ["10.0.2.1"], ["10.0.3.1"]];
const DIPS = HOSTS.flat();

type Format = "udp" | "ip-in-ip";

/** Reads the format from the bytes, apart from the product's parser. */
function formatOf(packet: Uint8Array): Format | null {
  const isIpv6 = packet[0]! >> 4 === 6;
  const protocol = packet[isIpv6 ? 6 : 9];
  if (protocol === 4 || protocol === 41) return "ip-in-ip";
  return protocol === 17 && Buffer.from(packet).readUInt16BE(isIpv6 ? 42 : 22) === 4_754 ? "udp" : null;
}

const web = (dips: readonly string[] = DIPS, vip = VIP): readonly ApiObject[] => [
  poolObject("web", dips),
  vipObject("web", vip, {
    rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`), ruleObject(`tcp/81 -> web:${BULK_PORT}`)],
  }),
];

const start = (options: Omit<WholeSiteOptions, "hosts">, ...objects: readonly ApiObject[]) =>
  WholeSite.start({ hosts: HOSTS, muxes: 3, ...options }, ...objects);

/** Returns "host format" for the tunnel packets of the next 3 s, each once and sorted. */
async function formatsSeen(site: WholeSite): Promise<readonly string[]> {
  const seen = new Set<string>();
  const tap: Parameters<WholeSite["tap"]>[0] = (packet, port) => {
    const format = formatOf(packet);
    if (format !== null) seen.add(`${port.name} ${format}`);
  };
  site.tap(tap);
  await site.advance(3_000);
  site.untap(tap);
  return [...seen].sort();
}

const allIn = (format: Format): readonly string[] => HOSTS.map((_, at) => `host-${at + 1} ${format}`);

async function openFlows(site: WholeSite, count = 60) {
  const flows = site.flows({ flows: count, requestIntervalMs: 500, destinations: [destination(VIP, 80)] });
  await site.untilOpen(flows, count);
  return flows;
}

async function upload(site: WholeSite, source = site.clients[0]!, vip = VIP): Promise<void> {
  const plan = { source, destination: destination(vip, 81), bytes: 300_000 };
  const transfer = new BulkTransfer(plan, createRandom(site.world.seed), () => site.nowMs);
  await site.world.runUntil(() => transfer.result !== null || transfer.failure !== null, 20_000, "the upload");
  expect(transfer.result).toMatchObject({ isWhole: true, bytes: plan.bytes });
}

describe("with default settings", () => {
  it("a new site uses UDP, with source ports that differ between flows", async () => {
    const site = await start({ name: "tunnel in UDP" }, ...web());
    const ports = new Set<number>();
    site.tap((packet) => {
      if (formatOf(packet) === "udp") ports.add(Buffer.from(packet).readUInt16BE(20));
    });
    await openFlows(site);
    expect(await formatsSeen(site)).toEqual(allIn("udp"));
    expect(ports.size, "one for each flow, except for collisions").toBeGreaterThan(55);
    expect(ports.size).toBeLessThanOrEqual(60);
    expect(Math.min(...ports)).toBeGreaterThanOrEqual(49_152);
    await upload(site);
    expect(site.muxDrops()).toEqual({});
    await site.stop();
  });

  it("IPv6 passes the tunnel in UDP, to locators of both families", async () => {
    const hosts = [[{ dip: "fd00::1" }], [{ dip: "fd00::2", locator: "10.0.2.1" }]];
    const firewall = (packet: Uint8Array): boolean => formatOf(packet) === "ip-in-ip";
    const site = await WholeSite.start({ name: "IPv6 in UDP", hosts, muxes: 2, firewall }, ...web(["fd00::1"], VIP6));
    await upload(site, site.clientsIpv6[0], VIP6);
    await site.apply(poolObject("web", ["fd00::2"]));
    await site.advance(1_000);
    await upload(site, site.clientsIpv6[1], VIP6);
    await site.stop();
  });

  it.each<[Format, Format]>([
    ["ip-in-ip", "udp"],
    ["udp", "ip-in-ip"],
  ])("a network that drops %s serves in %s", async (dropped, left) => {
    const site = await start({ name: `no ${dropped}`, firewall: (packet) => formatOf(packet) === dropped }, ...web());
    await openFlows(site);
    await upload(site);
    expect(await formatsSeen(site)).toEqual(allIn(left));
    await site.stop();
  });

  it("each host gets the format that reaches it, and connections go on when that changes", async () => {
    let dropped: Format | null = null;
    const firewall: WholeSiteOptions["firewall"] = (packet, port) =>
      port.name === "host-2" && dropped !== null && formatOf(packet) === dropped;
    const site = await start({ name: "one host changes", firewall }, ...web());
    const flows = await openFlows(site);
    const silent = new Set<number>();
    site.add({ tick: () => void site.muxes.map((mux) => silent.add(mux.status().hostProbes.silent)) });

    dropped = "udp";
    await site.advance(6_000); // the MUX that does not judge the host probes it every 5 s
    expect(await formatsSeen(site)).toEqual(["host-1 udp", "host-2 ip-in-ip", "host-3 udp"]);
    dropped = null;
    await site.advance(6_000);
    expect(await formatsSeen(site)).toEqual(allIn("udp"));

    expect(flows.statistics()).toMatchObject({ open: 60, broken: [] });
    expect([...silent], "the host never counts as silent").toEqual([0]);
    await site.stop();
  });

  it.each<Format>(["ip-in-ip", "udp"])(
    "FastPath and second chance work in a network that drops %s",
    async (dropped) => {
      const site = await start(
        { name: `between hosts, no ${dropped}`, firewall: (packet) => formatOf(packet) === dropped },
        ...web(["10.0.2.1"]),
        poolObject("callers", ["10.0.1.1"]),
        vipObject("caller", "203.0.113.20", { outbound: { pools: ["callers"], maxPorts: 1_024 } }),
      );
      await site.advance(7_000);
      await upload(site, site.backend(1));
      expect(site.agents[0]!.dataplane.fastpath().sent).toBeGreaterThan(150);

      const flows = await openFlows(site);
      await site.apply(poolObject("web", ["10.0.2.1", "10.0.3.1"]));
      site.killMux(1);
      await site.advance(8_000);
      expect(flows.statistics()).toMatchObject({ open: 60, broken: [] });
      expect(site.agents[2]!.dataplane.secondChance().passed).toBeGreaterThan(0);
      await site.stop();
    },
  );
});

it("a running site moves to another format, MUX by MUX, and loses no connection", async () => {
  let setting: TunnelSetting = "ip-in-ip";
  const site = await start({ name: "the site moves", tunnel: () => setting }, ...web());
  const flows = await openFlows(site);
  expect(await formatsSeen(site)).toEqual(allIn("ip-in-ip"));
  for (const next of ["udp", "ip-in-ip"] as const) {
    setting = next;
    for (const mux of [1, 2, 3]) {
      site.killMux(mux);
      await site.restartMux(mux);
      await site.advance(4_000);
    }
    expect(await formatsSeen(site)).toEqual(allIn(next));
    await upload(site);
  }
  expect(flows.statistics()).toMatchObject({ open: 60, broken: [] });
  await site.stop();
});
