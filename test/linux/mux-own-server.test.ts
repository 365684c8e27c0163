/** A MUX and the server that it runs on: programs that call a VIP, a Host Agent beside it, and what a kill leaves. */
import { execFileSync, spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { afterEach, beforeAll, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { removeStubs } from "../../mux/kernel/mux-attach.js";
import { attachTcx, attachTcxEgress, BpfObject } from "../../lib/linux/bpf/bpf.js";
import { hookKind, TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { LocatorPublisher } from "../../lib/linux/local-locators.js";
import { AddressResponder } from "../../lib/linux/network/address-responder.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { VIP_INTERFACE } from "../../mux/kernel/vip-interface.js";
import { finishChecksum } from "./unfinished-checksum.js";
import { markRelayed } from "../../lib/packet/relay-mark.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { eventually, until } from "../kit/until.js";
import { dipItem, ruleItem, SITE, upsert, VIP, vipItem } from "../mux/dataplane/mux-kit.js";
import { encapsulate, read, readEncapsulated, tcp, udp } from "../packet/packet-kit.js";
import { packetOf } from "../packet/fixtures/notation.js";
import { addRouter, makeCable, MUX_MAC, MuxOnCable, openTun, removeCable, Wire } from "./mux-on-cable.js";
import { VIP6 } from "./over-ipv6.js";

const ETHERNET_BYTES = 14;
const OUTER_BYTES = 20;
const ITEMS = [...SITE, vipItem(2, VIP6), ruleItem(2, 53, 17)];
const KILLED_MUX = fileURLToPath(new URL("killed-mux.ts", import.meta.url));
const RUN_TS = new URL("../../scripts/run-ts.mjs", import.meta.url).href;

const hostedAt = (dipId: number, locator: string) => upsert({ ...dipItem(dipId, locator), hostId: 1 } as MuxItem);

const CASES = [
  { hook: "xdp", hooks: "the kernel's best" },
  { hook: "tc", hooks: "the kernel's best" },
  { hook: "tc", hooks: "classic" },
] as const;

describe.skipIf(!isRoot)("a MUX and its own server (needs root)", () => {
  let undo: (() => void)[] = [];
  function closing<T extends { close(): void }>(part: T): T {
    undo.push(() => part.close());
    return part;
  }

  beforeAll(() => enterOwnNetwork());
  afterEach(() => {
    for (const step of undo.reverse()) step();
    undo = [];
    removeCable();
  });

  describe.each(CASES)("at the $hook hook, with $hooks tc hooks", ({ hook, hooks }) => {
    function start(before?: () => void): { mux: MuxOnCable; wire: Wire } {
      makeCable();
      before?.();
      addRouter();
      const mux = new MuxOnCable(ITEMS, { hook }, hooks === "classic" ? hooks : hookKind());
      undo.push(() => mux.stop());
      return { mux, wire: closing(new Wire()) };
    }

    /** Waits until datagrams of a program on this server to each VIP leave in the tunnel. */
    async function callsArrive(wire: Wire): Promise<void> {
      for (const vip of [VIP, VIP6]) {
        const socket = closing(createSocket(vip === VIP ? "udp4" : "udp6"));
        const tunnelled = (): readonly string[] => {
          socket.send("call", 53, vip, () => undefined);
          const packets = wire.receive().map((frame) => frame.slice(ETHERNET_BYTES));
          const tunnels = packets.filter((packet) => read(packet).destination.startsWith("10.0.0."));
          // The kernel leaves the checksums of its own programs to the NIC, and a veth passes them on as they are.
          for (const { buffer, length } of tunnels)
            finishChecksum(new DataView(buffer), OUTER_BYTES, length - OUTER_BYTES);
          return tunnels.map((packet) => readEncapsulated(packet).inner.destination);
        };
        await eventually(() => expect(tunnelled()).toContain(vip));
      }
    }

    it("takes calls to VIPs for which it answers on the local network", async () => {
      const { wire } = start();
      for (const vip of [VIP, VIP6]) ip(`route add ${vip} dev eth0`);
      closing(new AddressResponder("eth0")).answerFor([VIP, VIP6] as IpAddress[]);
      await callsArrive(wire);
    });

    it.runIf(isRoot && hooks !== "classic" && hookKind() === "tcx").each(["before", "after"])(
      "runs before programs that end the list, which other software attaches %s it",
      async (when) => {
        const other = closing(new BpfObject(fileURLToPath(new URL("tunnel.bpf.o", import.meta.url))));
        const attach = (): void => {
          const program = other.program("encapsulate"); // it has no VIPs, and returns TC_ACT_OK
          undo.push(attachTcx(program, "eth0").detach);
          if (when === "before") undo.push(attachTcxEgress(program, "eth0").detach);
          else new TcHook(ifNameToIndex("eth0"), "egress").attach(program, "encapsulate");
        };
        const { wire } = start(when === "before" ? attach : undefined);
        if (when === "after") attach();
        for (const vip of [VIP, VIP6]) ip(`route add ${vip} dev eth0`);
        closing(new AddressResponder("eth0")).answerFor([VIP, VIP6] as IpAddress[]);
        await callsArrive(wire);
      },
    );

    it("takes packets that have arrived for another address, and that the server routes to its VIP", async () => {
      const { wire } = start();
      ip(`route add ${VIP} dev eth0`);
      writeFileSync("/proc/sys/net/ipv4/conf/eth0/forwarding", "1");
      const rule = `type nat hook prerouting priority 0; ip daddr 10.9.0.77 dnat to ${VIP}`;
      execFileSync("nft", [`table ip proxy { chain in { ${rule}; }; }`]);
      undo.push(() => execFileSync("nft", ["delete table ip proxy"]));
      closing(new AddressResponder("eth0")).answerFor([VIP] as IpAddress[]);
      for (const packet of [udp("10.9.0.7:5000", "10.9.0.77:53"), tcp("10.9.0.7:5000", "10.9.0.77:80", "S")])
        await eventually(() => {
          wire.send(packet);
          const packets = wire.receive().map((frame) => frame.slice(ETHERNET_BYTES));
          const tunnels = packets.filter((one) => read(one).destination.startsWith("10.0.0."));
          expect(tunnels.map(({ length }) => length - OUTER_BYTES)).toContain(packet.length);
        });
    });

    it("takes calls to VIPs that are routes of the kernel", async () => {
      const { wire } = start();
      closing(openTun(VIP_INTERFACE));
      for (const vip of [VIP, VIP6]) ip(`route add ${vip} dev ${VIP_INTERFACE}`);
      await callsArrive(wire);
    });

    it.each([
      { description: "the server's own address", locator: "10.9.0.2", at: "eth0" },
      { description: "a container on a bridge", locator: "10.1.1.1", at: "eth0" },
      { description: "a container, with the agent at another NIC", locator: "10.1.1.1", at: "side" },
    ])("hands packets to the agent of the server: $description", async ({ locator, at }) => {
      const { mux, wire } = start();
      for (const name of ["docker0", "side"]) {
        ip(`link add ${name} up type bridge`);
        undo.push(() => ip(`link del ${name}`));
      }
      ip("address add 10.1.1.254/24 dev docker0");
      mux.change(...[1, 2, 3, 4].map((dipId) => upsert(dipItem(dipId, locator))));
      closing(new LocatorPublisher()).publish({ interface: at, locators: [locator as IpAddress] });
      const agent = closing(new Wire(at, false));
      let port = 1_024;
      for (const packet of [(from: string) => udp(from, `${VIP}:53`), (from: string) => tcp(from, `${VIP}:80`, "S")]) {
        const sent: Buffer[] = [];
        await eventually(() => {
          sent.push(Buffer.from(packet(`198.51.100.7:${port++}`)));
          wire.send(sent.at(-1)!);
          const frames = agent.receive().filter((frame) => sent.some((inner) => Buffer.from(frame).includes(inner)));
          expect(frames.map((frame) => read(frame.subarray(ETHERNET_BYTES)).destination)).toContain(locator);
        });
      }
      expect(mux.dataplane.forwardedByKernel().packets).toBeGreaterThan(0);
    });

    it("leaves tunnel packets to an agent that says nothing, if a backend has the server's address", async () => {
      const { mux, wire } = start();
      mux.change(...[1, 2, 3, 4].map((dipId) => hostedAt(dipId, "10.9.0.2")));
      const agent = closing(new Wire("eth0", false));
      let port = 1_024;
      await eventually(() => {
        wire.send(tcp(`198.51.100.7:${port++}`, `${VIP}:80`, "S"));
        const packets = agent.receive().map((frame) => read(frame.subarray(ETHERNET_BYTES)));
        expect(packets.map(({ destination }) => destination)).toContain("10.9.0.2");
      });
    });

    it("takes no packets of other software, and beside an agent only relays and messages of hosts", async () => {
      const { mux, wire } = start();
      mux.change(hostedAt(1, "10.0.0.1"));
      const tunnel = (inner: Uint8Array): Uint8Array => encapsulate(inner, "10.9.0.3", "10.9.0.2");
      const probe = (kind: number): Uint8Array =>
        tunnel(udp("169.254.255.5:46804", "169.254.255.5:46804", Uint8Array.of(65, 72, 80, 49, 0, 0, 0, kind)));
      const segment = tunnel(tcp("198.51.100.7:40000", `${VIP}:80`, "A"));
      const marked = (packet: Uint8Array): Uint8Array => {
        const copy = packet.slice();
        markRelayed(new DataView(copy.buffer), 0);
        return copy;
      };
      const relay = marked(segment);
      const toPod = tunnel(tcp("10.244.1.5:40000", "10.244.2.5:80", "A"));
      const ofPeer = udp("10.9.0.3:46802", "10.9.0.2:46802");
      const laterFragment = Uint8Array.from(ofPeer, (byte, at) => (at === 7 ? 100 : byte));
      const ofOthers = [
        udp("10.9.0.53:53", "10.9.0.2:46802", new Uint8Array(12)),
        laterFragment,
        toPod,
        marked(toPod),
        tunnel(packetOf("tcp [2001:db8:7::7]:40000 > [2001:db8:6::2]:22 A")),
      ];
      const pinnedFlows = tunnel(udp("10.0.0.1:46803", "169.254.255.4:46803", new Uint8Array(8)));
      /** True if the process gets the packet. One to the port of path tests follows, and shows its end. */
      const takes = async (packet: Uint8Array): Promise<boolean> => {
        const before = mux.dataplane.telemetry.totals();
        for (const each of [packet, udp("198.51.100.7:1", `${VIP}:46803`)]) wire.send(each);
        await until(() => mux.dataplane.telemetry.totals().drops.no_rule > before.drops.no_rule);
        return mux.dataplane.telemetry.totals().received.packets - before.received.packets === 2;
      };
      await eventually(async () => expect(await takes(segment)).toBe(true));
      for (const packet of ofOthers) expect(await takes(packet)).toBe(false);
      closing(new LocatorPublisher()).publish({ interface: "eth0", locators: ["10.9.0.2" as IpAddress] });
      await eventually(async () => expect(await takes(segment)).toBe(false));
      for (const packet of ofOthers) expect(await takes(packet)).toBe(false);
      mux.io.program.unlist(VIP6 as IpAddress);
      const unannounced = marked(tunnel(packetOf(`tcp [2001:db8:7::7]:40000 > [${VIP6}]:80 A`)));
      expect([await takes(ofPeer), await takes(unannounced)]).toEqual([true, true]);
      const taken = [];
      for (const packet of [probe(1), probe(2), probe(3), relay, pinnedFlows]) taken.push(await takes(packet));
      expect(taken).toEqual([false, true, true, true, true]);
    });
  });

  it("tells its neighbours when the hardware address of its VIPs changes, also on a new interface", async () => {
    makeCable();
    closing(new AddressResponder("eth0")).answerFor([VIP as IpAddress]);
    const remembers = async (mac: string, change: () => void): Promise<void> => {
      ip(`neigh replace ${VIP} lladdr 02:00:00:00:00:77 nud stale dev far`);
      change();
      await eventually(() => expect(ip(`neigh show ${VIP} dev far`)).toContain(mac));
    };
    await remembers("02:00:00:00:00:99", () => ip("link set eth0 address 02:00:00:00:00:99"));
    ip("link del eth0");
    makeCable();
    await remembers("02:00:00:00:00:02", () => undefined);
  });

  it("leaves classic filters without effect when it is killed, which --remove takes away", async () => {
    makeCable();
    const child = spawn("node", ["--import", RUN_TS, KILLED_MUX], { env: { ...process.env, HOOKS: "classic" } });
    const heir = await new Promise<string>((resolve) => child.stdout.once("data", (text) => resolve(String(text))));
    undo.push(() => process.kill(Number(heir)));
    const wire = closing(new Wire());
    const socket = closing(createSocket("udp4").bind(46_802));
    let received = 0;
    socket.on("message", () => received++);
    child.kill("SIGKILL");
    const count = (): number => {
      wire.send(udp("10.9.0.3:46802", "10.9.0.2:46802"), undefined, [], MUX_MAC); // a living MUX would take it
      return received;
    };
    await eventually(() => expect(count()).toBeGreaterThan(0));
    const filters = (): string => String(execFileSync("tc", ["filter", "show", "dev", "eth0", "ingress"]));
    expect(filters()).toContain("ananta_mux_in");
    expect(removeStubs()).toEqual(["filters of a MUX at eth0"]);
    expect(filters()).toBe("");
  });
});
