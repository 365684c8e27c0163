/** A MUX on a real interface: packets in and out, and the messages when something is wrong. */
import { spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import { afterEach, beforeAll, describe, expect, it, vi } from "vitest";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { attachXdp, BpfObject } from "../../lib/linux/bpf/bpf.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { hookKind } from "../../lib/linux/bpf/tc-hook.js";
import { QUEUE_PACKETS } from "../../lib/linux/ports/tap-device.js";
import { MINIMAL_OBJECT } from "../bench/xdp/minimal.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { eventually, until } from "../kit/until.js";
import { dipItem, remove, ruleItem, SITE, snatItem, upsert, VIP, vipItem } from "../mux/dataplane/mux-kit.js";
import { encapsulate, read, readEncapsulated, tcp, udp } from "../packet/packet-kit.js";
import {
  addRouter,
  type CableOptions,
  makeCable,
  MUX_MAC,
  MuxOnCable,
  removeCable,
  ROUTER_MAC,
  Wire,
} from "./mux-on-cable.js";
import { overIpv6, VIP6 } from "./over-ipv6.js";

const ITEMS: readonly MuxItem[] = [...SITE, vipItem(2, VIP6), ruleItem(2, 80)];
const ETHERNET_BYTES = 14;
const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const KILLED_MUX = fileURLToPath(new URL("killed-mux.ts", import.meta.url));
const RUN_TS = new URL("../../scripts/run-ts.mjs", import.meta.url).href;

describe.skipIf(!isRoot)("a MUX on an interface (needs root)", () => {
  let mux: MuxOnCable | null = null;
  let wire: Wire | null = null;

  beforeAll(() => enterOwnNetwork());
  afterEach(() => {
    mux?.stop();
    wire?.close();
    mux = wire = null;
    removeCable();
  });

  function start(cable: CableOptions = {}, config: ConstructorParameters<typeof MuxOnCable>[1] = {}): void {
    makeCable(cable);
    addRouter();
    mux = new MuxOnCable(ITEMS, { mtuBytes: cable.mtuBytes ?? 1_500, ...config });
    wire = new Wire();
  }

  /** Sends packets and waits for `count` frames. */
  async function exchange(packets: readonly Uint8Array[], count = packets.length): Promise<Uint8Array[]> {
    for (const packet of packets) wire!.send(packet);
    const frames: Uint8Array[] = [];
    await until(() => frames.push(...wire!.receive()) >= count);
    return frames;
  }
  const segment = (port: number, flags = "A"): Uint8Array => tcp(`198.51.100.7:${port}`, `${VIP}:80`, flags);
  const ports = Array.from({ length: 64 }, (_, at) => 40_000 + at);

  it.each([
    { description: "IPv4", packets: ports.map((port) => segment(port)) },
    { description: "IPv6", packets: ports.map((port) => overIpv6(segment(port))) },
    {
      description: "IPv4, with IPv6 locators",
      packets: ports.map((port) => segment(port)),
      dips: [1, 2, 3, 4].map((id) => dipItem(id, `fd00:1::${id}`)),
    },
  ])(
    "handles packets of all receive queues, and leaves them to the kernel after a capture: $description",
    async (given) => {
      start({ queues: 4 });
      mux!.dataplane.watch(
        [VIP, VIP6].map((vip) => ({ isAll: false, dipIds: new Set(), locators: [], vip: addressWords(vip) })),
      );
      if (given.dips !== undefined) mux!.change(...given.dips.map((item) => ({ op: "upsert" as const, item })));
      for (const byKernel of [0, given.packets.length]) {
        const frames = await exchange(given.packets);
        expect(frames[0]!.subarray(0, 12)).toEqual(Uint8Array.of(...ROUTER_MAC, ...MUX_MAC));
        const inner = frames.map((frame) => readEncapsulated(frame.subarray(ETHERNET_BYTES)).inner.bytes);
        expect(new Set(inner.map(String))).toEqual(new Set(given.packets.map(String)));
        expect(mux!.dataplane.forwardedByKernel().packets).toBe(byKernel);
        mux!.dataplane.watch([]);
      }
      expect(mux!.dataplane.telemetry.counters().received.packets).toBe(2 * given.packets.length);
      mux!.change(remove("rule/1/6/80"), remove("rule/2/6/80"));
      const before = mux!.dataplane.forwardedByKernel().packets;
      for (const packet of given.packets) wire!.send(packet);
      await until(() => (mux!.dataplane.telemetry.counters().drops.no_rule ?? 0) === given.packets.length);
      expect(mux!.dataplane.forwardedByKernel().packets).toBe(before);
    },
  );

  it.each([
    { hook: "xdp", hooks: hookKind() },
    { hook: "tc", hooks: hookKind() },
    { hook: "tc", hooks: "classic" },
  ] as const)("forwards each packet once while its tables grow: $hook, $hooks", async ({ hook, hooks }) => {
    makeCable({});
    addRouter();
    mux = new MuxOnCable(ITEMS, { hook }, hooks);
    wire = new Wire();
    const { program } = mux.io;
    const before = program.sizes.portBuckets;
    const ranges = Array.from({ length: 3_000 }, (_, at) => 2_000 + at);
    mux.change(...ranges.map((range) => upsert(snatItem(1, range, 1))));
    const answers = ranges
      .filter((range) => range % 50 === 0)
      .map((range) => tcp("198.51.100.7:443", `${VIP}:${range * 8}`, "A"));
    let rounds = 0;
    for (; program.sizes.portBuckets === before; rounds++) expect(await exchange(answers)).toHaveLength(answers.length);
    const byKernel = mux.dataplane.forwardedByKernel().packets;
    await exchange(answers);
    expect(mux.dataplane.forwardedByKernel().packets - byKernel).toBe(answers.length);
    expect([mux.dataplane.telemetry.counters().sent.packets, mux.problems]).toEqual([
      (rounds + 1) * answers.length,
      [],
    ]);
  });

  it.each(["xdp", "tc"] as const)("handles each first packet once, in the kernel: %s", async (hook) => {
    start({}, { hook });
    await exchange(ports.map((port) => segment(port))); // the process looks for the routes
    const before = mux!.dataplane.forwardedByKernel().packets;
    const packets = ports.flatMap((port) => [
      udp(`198.51.100.7:${port}`, `${VIP}:53`),
      segment(port + 100, "S"),
      tcp(`198.51.100.7:${port}`, `${VIP}:10320`, "SA"),
    ]);
    for (const port of ports) wire!.send(udp(`198.51.100.7:${port}`, `${VIP}:9`));
    const inner = (await exchange(packets)).map(
      (frame) => readEncapsulated(frame.subarray(ETHERNET_BYTES)).inner.bytes,
    );
    expect(inner.map(String).sort()).toEqual(packets.map(String).sort());
    expect(mux!.dataplane.forwardedByKernel()).toMatchObject({
      packets: before + packets.length,
      droppedPackets: ports.length,
    });
    expect(mux!.dataplane.telemetry.counters().received.packets).toBe(packets.length + 2 * ports.length);
  });

  it.each(["link set ananta-mux down", "link del ananta-mux"])("gets packets again after ip %s", async (command) => {
    start({}, { fast: false });
    await exchange([segment(1)]);
    ip(command);
    await until(() => {
      wire!.send(segment(2));
      return wire!.receive().length > 0;
    });
    expect(mux!.problems).toEqual([]);
  });

  it("cannot forward while its tap device stays down", async () => {
    start({}, { fast: false });
    await exchange([segment(1)]);
    ip("link set ananta-mux down");
    vi.stubEnv("PATH", "/nonexistent"); // the MUX finds no `ip` that takes it up
    try {
      await until(() => mux!.io.problem !== null);
    } finally {
      vi.unstubAllEnvs();
    }
    expect(mux!.io.problem).toBe("the MUX's device ananta-mux stays down; try: ip link set ananta-mux up");
    await until(() => mux!.io.problem === null);
    await exchange([segment(2)]);
  });

  it("counts the packets that arrive while its queue is full", async () => {
    start({}, { fast: false });
    for (let sent = 0; sent < QUEUE_PACKETS + 500; sent++) wire!.send(segment(1));
    const received = (): number => mux!.dataplane.telemetry.counters().received.packets;
    await until(() => received() + mux!.io.counters.lost === QUEUE_PACKETS + 500);
    expect(mux!.io.counters.ringLosses).toMatchObject({ "rx-ring-full": 500 });
  });

  it("opens its interface again if the kernel refuses to replace a program", async () => {
    start();
    const { program } = mux!.io;
    const before = program.sizes.portBuckets;
    const resized = program.resized.bind(program);
    vi.spyOn(program, "resized").mockImplementationOnce((sizes) => {
      const next = resized(sizes);
      const load = next.object.program.bind(next.object);
      const isInUse = (): boolean => program.object === next.object && mux!.problems.length === 0;
      vi.spyOn(next.object, "program").mockImplementation((name) => (isInUse() ? -1 : load(name)));
      return next;
    });
    mux!.change(...Array.from({ length: 3_000 }, (_, at) => upsert(snatItem(1, 2_000 + at, 1))));
    await until(() => program.sizes.portBuckets > before && mux!.problems.length > 0);
    expect(mux!.problems.join()).toMatch(/opening the interface again.*cannot be replaced/);
    const answer = tcp("198.51.100.7:443", `${VIP}:${4_999 * 8}`, "A");
    for (let round = 0; round < 2; round++) await exchange([answer]); // the first one finds the route
    expect(mux!.dataplane.forwardedByKernel().packets).toBeGreaterThan(0);
  });

  it("continues after its interface was down", async () => {
    start();
    await exchange([segment(1)]);
    ip("link set eth0 down");
    await until(() => mux!.io.problem !== null);
    ip("link set eth0 up");
    addRouter();
    await until(() => mux!.io.problem === null); // the MUX looks at the network some ms after a change
    for (let port = 2; port < 30; port++) await exchange([segment(port)]);
  });

  it("answers packets that do not fit into the tunnel, and accepts routers' messages about paths to hosts", async () => {
    start();
    const payload = (bytes: number): Uint8Array =>
      tcp("198.51.100.7:40000", `${VIP}:80`, "A", { payload: new Uint8Array(bytes) });
    const [refused] = await exchange([payload(1_450)]);
    const answer = read(refused!.subarray(ETHERNET_BYTES));
    expect([answer.source, answer.destination, answer.body[0], answer.body[1]]).toEqual([VIP, "198.51.100.7", 3, 4]);
    expect(answer.body[6]! * 256 + answer.body[7]!).toBe(1_480);
    const [refused6] = await exchange([overIpv6(payload(1_440))]);
    const answer6 = read(refused6!.subarray(ETHERNET_BYTES));
    expect([answer6.source, answer6.body[0], answer6.body[6]! * 256 + answer6.body[7]!]).toEqual([VIP6, 2, 1_480]);

    // A router on the way to the host has an MTU of 1,400 bytes. Only the kernel sends long packets there.
    const fitting = payload(1_400);
    await exchange([payload(1)]); // the process looks for the route
    const [sent = new Uint8Array()] = await exchange([fitting]);
    expect(mux!.dataplane.forwardedByKernel().packets).toBe(1);
    const quoted = sent.subarray(ETHERNET_BYTES, ETHERNET_BYTES + 20 + 28);
    wire!.send(icmp("10.9.0.1", "10.9.0.2", [3, 4, 0, 0, 0, 0, 1_400 >> 8, 1_400 & 255], quoted));
    await until(() => mux!.dataplane.telemetry.gauges().entries["path-mtus"] === 1);
    const [second] = await exchange([fitting]);
    const body = read(second!.subarray(ETHERNET_BYTES)).body;
    expect([body[0], body[1], body[6]! * 256 + body[7]!]).toEqual([3, 4, 1_380]);
  });

  it("handles jumbo packets where the interface has room, and drops truncated ones, while others pass", async () => {
    start({ mtuBytes: 3_400 });
    const jumbo = tcp("198.51.100.7:40000", `${VIP}:80`, "A", { payload: new Uint8Array(3_300) });
    const [frame] = await exchange([jumbo]);
    expect(readEncapsulated(frame!.subarray(ETHERNET_BYTES)).inner.bytes).toEqual(jumbo);
    for (let bytes = 1; bytes < 60; bytes++) wire!.send(segment(5).subarray(0, bytes));
    await exchange([segment(6)]);
  });

  it("passes tagged frames, and packets that are not for VIPs, to the kernel", async () => {
    start();
    wire!.send(segment(1), ROUTER_MAC, [0x81, 0, 0, 5]);
    wire!.send(tcp("10.9.0.1:4000", "10.9.0.2:4000", "R"));
    await exchange([segment(2)]);
    expect(mux!.dataplane.telemetry.counters().received.packets).toBe(1);
  });

  it("uses the slower generic XDP on an interface above another one, and reports the cost", async () => {
    makeCable();
    ip(`link add link eth0 name eth0.5 address 02:00:00:00:00:05 type macvlan`);
    ip("link set eth0.5 up");
    ip("address add 10.9.0.2/32 dev eth0.5");
    ip("address del fd00:9::2/64 dev eth0"); // some kernels refuse an IPv6 gateway from another link's subnet
    addRouter("eth0.5");
    mux = new MuxOnCable(ITEMS, { interface: "eth0.5" });
    wire = new Wire();
    expect(mux.problems.join()).toMatch(/generic mode.*twice the CPU time/);
    wire.send(segment(1), ROUTER_MAC, [], Uint8Array.of(2, 0, 0, 0, 0, 5));
    await until(() => wire!.receive().length === 1);
  });

  it("starts after a killed predecessor, even while a process that the predecessor started still runs", async () => {
    makeCable({ queues: 4 });
    const child = spawn("node", ["--import", RUN_TS, KILLED_MUX], { cwd: ROOT });
    const heir = await new Promise<string>((resolve) => child.stdout.once("data", (text) => resolve(String(text))));
    const ended = new Promise((resolve) => child.once("exit", resolve));
    child.kill("SIGKILL");
    await ended;
    addRouter();
    try {
      mux = new MuxOnCable(ITEMS);
    } finally {
      process.kill(Number(heir));
    }
    wire = new Wire();
    await exchange(ports.map((port) => segment(port)));
  });

  it("uses a router's new hardware address, and never the address from which a packet came", async () => {
    start();
    const [first, second] = [Uint8Array.of(2, 0, 0, 0, 1, 1), Uint8Array.of(2, 0, 0, 0, 1, 2)];
    const answered = async (port: number, from: Uint8Array): Promise<Uint8Array> => {
      wire!.send(segment(port), from);
      const frames: Uint8Array[] = [];
      await until(() => frames.push(...wire!.receive()) > 0);
      return frames[0]!.subarray(0, 6);
    };
    expect(await answered(1, first)).toEqual(ROUTER_MAC); // by the process, which looks for the route
    expect(await answered(1, first)).toEqual(ROUTER_MAC);
    expect(mux!.dataplane.forwardedByKernel().packets).toBe(1);
    addRouter("eth0", second);
    await eventually(async () => expect(await answered(1, first)).toEqual(second));
    expect(await answered(2, first)).toEqual(second);
  });

  it("does not start when the interface has another XDP program, and says how to remove it", () => {
    makeCable();
    const other = new BpfObject(MINIMAL_OBJECT, Uint32Array.of(0));
    const { detach } = attachXdp(other.program("take"), "eth0");
    expect(() => new MuxOnCable(ITEMS)).toThrow(/eth0 has an XDP program already; .*ip link set eth0 xdp off/);
    detach();
    other.close();
    mux = new MuxOnCable(ITEMS);
  });
});

function icmp(source: string, destination: string, header: readonly number[], quoted: Uint8Array): Uint8Array {
  const packet = encapsulate(Uint8Array.of(...header, ...quoted), source, destination);
  packet[9] = 1;
  for (const [from, at, to] of [
    [0, 10, 20],
    [20, 22, packet.length],
  ] as const) {
    packet[at] = packet[at + 1] = 0;
    let sum = 0;
    for (let byte = from; byte < to; byte += 2) sum += packet[byte]! * 256 + (packet[byte + 1] ?? 0);
    while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16);
    packet[at] = (~sum >> 8) & 255;
    packet[at + 1] = ~sum & 255;
  }
  return packet;
}
