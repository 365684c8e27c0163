/** A host with its tc programs and one with only the pipeline return the same SYNs, and withhold the same answers. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { createRandom } from "../../lib/core/random.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { PORT_REPORT, readHostMessage } from "../../lib/dataplane/host-message.js";
import { readPortReport } from "../../lib/dataplane/member-reports.js";
import { ALL_CLOSED, LAST_TRY, tagOf, TO_OWNER, writeBackendTag } from "../../lib/packet/backend-tag.js";
import { AgentBench, DIP, endpointItem, MUX, type Sent, upsert, VIP } from "../agent/dataplane/agent-kit.js";
import { encapsulate, SEED, tcp, type TcpOptions } from "../packet/packet-kit.js";
import { HostKernel, KernelHost, BACKEND_ITEMS, BACKENDS } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { RETURNABLE_TTL, withOuterTtl } from "./outer-ttl.js";
import { wide, widened } from "./wide.js";

/** Outer IP, inner IP and UDP. */
const MESSAGE_AT = 48;
const FAR = 99;

describe.skipIf(!isRoot).each(["ipv4", "ipv6", "server"] as const)(`redispatch at %s (${needsRoot})`, (kind) => {
  const { dipId, locator } = BACKENDS[kind];
  const vip = kind === "ipv6" ? wide(VIP) : (VIP as IpAddress);
  const owner = { kind: "owner", poolId: 1, dipId, locator };
  const items = [
    ...BACKEND_ITEMS.map((item) => (item.kind === "dip" ? { ...item, fastpathKey: new Uint8Array(16) } : item)),
    { ...endpointItem(80, 8_080, dipId), vip },
    { kind: "rule", poolId: 1, vipId: 1, vip, port: 80, dispatch: { redispatch: true, leastConnections: true } },
    {
      kind: "table",
      poolId: 1,
      revision: 1,
      maxMembers: 10,
      members: [dipId, FAR].map((id) => ({ dipId: id, weight: 1 })),
    },
    owner,
    { ...owner, dipId: FAR, locator: "10.0.9.9" },
    { kind: "site", hashKey: new Uint8Array(8) },
  ] as readonly HostItem[];
  let kernel: HostKernel;
  let hosts: readonly [KernelHost, AgentBench];

  beforeEach(() => {
    kernel = new HostKernel();
    hosts = [new KernelHost(kernel, items), new AgentBench(items)];
    tick();
  });
  afterEach(() => kernel.close());

  function same(action: (host: AgentBench) => Sent): Sent {
    const [actual, expected] = [action(hosts[0]), action(hosts[1])];
    expect(actual).toEqual(expected);
    return expected;
  }
  const tick = (): Sent => same((host) => host.elapse(20));
  const inFamily = (packet: Uint8Array): Uint8Array => (kind === "ipv6" ? widened(packet) : packet);
  const client = (number: number): string => `198.51.100.7:${2_000 + number}`;
  const request = (number: number, flags: string, more: TcpOptions = {}): Uint8Array => {
    const numbers = flags === "S" ? { sequence: 100, mss: 1_460 } : { sequence: 101, acknowledgement: 501 };
    return inFamily(tcp(client(number), `${VIP}:80`, flags, { ...numbers, ...more }));
  };
  const reply = (number: number, flags: string): Uint8Array => {
    const numbers = { sequence: { RA: 0, SA: 500, R: 9_000_000 }[flags] ?? 501, acknowledgement: 101 };
    return inFamily(tcp(`${kind === "server" ? locator : DIP}:8080`, client(number), flags, numbers));
  };
  const answer = (number: number, flags: string): Sent =>
    same((host) => host.fromBackendOf(dipId, reply(number, flags)));
  function send(packet: Uint8Array, tag = TO_OWNER): Sent {
    const tunnelled = encapsulate(packet, MUX, locator);
    const view = new DataView(tunnelled.buffer, tunnelled.byteOffset);
    writeBackendTag(view, 0, tag);
    return same((host) => host.wireTo(dipId, tunnelled));
  }
  const reportsIn = ({ toWire }: Sent) =>
    toWire.map((packet) => {
      const message = readHostMessage(packet.subarray(MESSAGE_AT));
      return message?.kind === PORT_REPORT ? readPortReport(message.content) : "something else";
    });

  it("returns a refused SYN as it came, without its data", () => {
    send(request(0, "S", { payload: new Uint8Array(500).fill(7) }));
    expect(hosts[0].tookLast).toBe(true);
    expect(reportsIn(answer(0, "RA"))).toMatchObject([{ state: "closed", avoidMs: 1_000, syn: request(0, "S") }]);
  });

  it("lets a refusal pass if all members are closed", () => {
    send(request(0, "S"), ALL_CLOSED);
    expect(reportsIn(answer(0, "RA"))).toEqual(["something else"]);
  });

  it("waits for the answer to a last try at a silent member, and withholds its refusal", () => {
    send(request(0, "S"), LAST_TRY | tagOf(dipId));
    for (let ticks = 0; ticks < 30; ticks++) expect(reportsIn(tick())).not.toContainEqual(expect.any(Object));
    expect(reportsIn(answer(0, "RA"))).toMatchObject([{ state: "closed", syn: request(0, "S") }]);
  });

  it("returns an unanswered SYN, withholds the backend's late answer, and resets it after 3 s", () => {
    send(request(0, "S"));
    expect([reportsIn(tick()), reportsIn(tick())]).toMatchObject([[], [{ state: "silent", syn: request(0, "S") }]]);
    expect(answer(0, "SA")).toMatchObject({ toWire: [], toBackend: [] });
    for (let ticks = 0; ticks < 150; ticks++) tick();
    const { toWire, toBackend } = answer(0, "SA");
    expect([toWire.length, toBackend.length]).toEqual([0, 1]);
  });

  it("resets neither end of a SYN that comes again after its late answer", () => {
    send(request(0, "S"));
    for (let ticks = 0; ticks < 2; ticks++) tick();
    expect(answer(0, "SA").toBackend).toEqual([]);
    expect(send(request(0, "S"), LAST_TRY | tagOf(dipId)).toBackend).toHaveLength(1);
    expect([answer(0, "SA").toWire.length, send(request(0, "A")).toBackend.length]).toEqual([1, 1]);
  });

  it("forwards a client that another member has answered first, while its backend repeats the SYN-ACK", () => {
    const toOther = request(0, "A", { acknowledgement: 9_000_000 });
    send(request(0, "S"));
    answer(0, "SA");
    send(toOther);
    expect(answer(0, "R").toWire).toEqual([]);
    expect(answer(0, "SA").toWire).toHaveLength(1);
    expect(send(toOther)).toMatchObject({ toWire: [expect.anything()], toBackend: [] });
    // That segment may have been an old or a forged one.
    expect([send(request(0, "A")).toBackend.length, answer(0, "A").toWire.length]).toEqual([1, 1]);
  });

  it("keeps a SYN that is answered between the two ticks", () => {
    send(request(0, "S"));
    tick();
    expect([answer(0, "SA").toWire.length, tick().toWire.length]).toEqual([1, 0]);
  });

  it("takes a flow from the kernel a tick before its SYN is returned, so that no answer passes unseen", () => {
    send(request(0, "S"));
    expect(hosts[0].tookLast).toBe(true);
    expect(reportsIn(tick())).toEqual([]);
    answer(0, "SA");
    expect(hosts[0].tookLast).toBe(false);
  });

  it("holds the limit of a member", () => {
    for (const host of hosts) host.change(upsert({ ...owner, maxConnections: 1 } as HostItem));
    tick();
    send(request(0, "S"));
    answer(0, "SA");
    expect(reportsIn(send(request(1, "S")))).toMatchObject([{ state: "full" }]);
    for (let ticks = 0; ticks < 15; ticks++) tick(); // the reservation ends
    send(request(2, "S"));
    answer(2, "SA");
    expect([2, 0].map((number) => send(request(number, "A")).toBackend.length)).toEqual([1, 0]);
    answer(2, "FA");
    expect(send(request(0, "A")).toBackend).toHaveLength(1);
  });

  it("keeps the refusals of a flood from the agent and from the clients", () => {
    kernel.hasEmptyBuckets = true;
    hosts[0].wireTo(dipId, encapsulate(request(0, "S"), MUX, locator));
    expect(kernel.actionFromBackend(dipId, reply(0, "RA"))).toBe("drop");
  });

  it.each([false, true])(
    "lets a refusal pass after a round of the candidates while the agent is late, and returns no SYN later; flood: %s",
    (flood) => {
      const [host] = hosts;
      const syn = withOuterTtl(encapsulate(request(0, "S"), MUX, locator), RETURNABLE_TTL);
      kernel.hasEmptyBuckets = flood;
      kernel.isAgentLate = true;
      kernel.nowMs += 10_000;
      expect(kernel.fromWire(dipId, syn)).not.toBeNull();
      kernel.resultFromBackend(dipId, reply(0, "RA"));
      expect(kernel.fromWire(dipId, syn)).not.toBeNull();
      expect(kernel.fromBackend(dipId, reply(0, "RA"))).not.toBeNull();
      kernel.isAgentLate = false;
      const reports = Array.from({ length: 30 }, () => reportsIn(host.elapse(20))).flat();
      expect(reports.filter((report) => typeof report === "object" && report?.syn)).toEqual([]);
      expect(host.agent.openConnections()).toBe(0);
    },
  );

  it(`sends the same for random handshakes (seed ${SEED})`, () => {
    const random = createRandom(SEED);
    for (let number = 0; number < 500; number++) {
      send(request(number, "S"), [TO_OWNER, tagOf(dipId), LAST_TRY | tagOf(dipId), ALL_CLOSED][random.below(4)]);
      if (random.below(10) === 0) send(request(number, "S"));
      while (random.below(4) === 0) tick();
      const flags = ["SA", "SA", "RA", null][random.below(4)]!;
      if (flags !== null) answer(number, flags);
      if (flags === "SA") send(request(number, "A"));
    }
    expect(kernel.translated).toBeGreaterThan(700);
  });
});
