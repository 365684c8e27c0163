/** A handshake that a host's kernel has not logged, in a flood, ends like one that the agent knows. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { DipId } from "../../lib/core/brands.js";
import { type HostItem, hostItemKey } from "../../lib/dataplane/host-items.js";
import { tagOf, TO_OWNER, writeBackendTag } from "../../lib/packet/backend-tag.js";
import { DIP, dipItem, endpointItem, MUX, remove, type Sent, upsert, VIP } from "../agent/dataplane/agent-kit.js";
import { encapsulate, read, tcp } from "../packet/packet-kit.js";
import { poolOf } from "./carrier-bench.js";
import { BACKEND_ITEMS, HostKernel, KernelHost } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { RETURNABLE_TTL, withOuterTtl } from "./outer-ttl.js";

const CLIENT = "198.51.100.7:40000";
/** Host of the pool's other member. */
const OTHER_HOST = "10.0.9.9";
/** A second backend behind the locator of the first. */
const SHARER = { dipId: 4 as DipId, address: "10.0.0.4", locator: DIP };
const CLIENT_ISN = 5_000_000;
const BACKEND_ISN = 9_000_000;
/** Acknowledgement number of a client that has chosen another backend. */
const OTHER_ACK = 77_000_000;
const ITEMS = [
  ...BACKEND_ITEMS.map((item) => (item.kind === "dip" ? { ...item, fastpathKey: new Uint8Array(16) } : item)),
  ...poolOf([1], DIP),
];

/** Names the receivers of packets: the backend, the client, or the far end of a tunnel. */
const receivers = ({ toBackend, toWire }: Sent): readonly string[] => [
  ...toBackend.map(() => "backend"),
  ...toWire.map((packet) => (packet[9] === 6 ? `client ${read(packet).flags}` : packet.subarray(16, 20).join("."))),
];

describe.skipIf(!isRoot)(`a host (${needsRoot})`, () => {
  let kernel: HostKernel;
  let host: KernelHost;

  beforeEach(() => {
    kernel = new HostKernel([SHARER]);
    host = new KernelHost(kernel, ITEMS);
    host.elapse(20); // the kernel learns the endpoints
  });
  afterEach(() => kernel.close());

  const fromClient = (flags: string, sequence: number, acknowledgement = 0): readonly string[] =>
    receivers(host.fromMux(tcp(CLIENT, `${VIP}:80`, flags, { sequence, acknowledgement })));
  const fromBackend = (flags: string, sequence: number, acknowledgement = 0): readonly string[] =>
    receivers(host.fromBackend(tcp(`${DIP}:8080`, CLIENT, flags, { sequence, acknowledgement })));

  function sendSyn(isLogged: boolean): void {
    const syn = encapsulate(tcp(CLIENT, `${VIP}:80`, "S", { sequence: CLIENT_ISN }), MUX, DIP);
    writeBackendTag(new DataView(syn.buffer), 0, TO_OWNER);
    kernel.hasEmptyBuckets = !isLogged;
    expect(receivers(host.wire(withOuterTtl(syn, RETURNABLE_TTL)))).toEqual(["backend"]);
    kernel.hasEmptyBuckets = false;
  }

  const answerSyn = (): void => expect(fromBackend("SA", BACKEND_ISN, CLIENT_ISN + 1)).toEqual(["client SA"]);

  /** Returns the receivers of what the agent sends by itself in this time. */
  const elapse = (ms: number): readonly string[] =>
    Array.from({ length: ms / 20 }).flatMap(() => {
      kernel.nowMs += 20;
      return receivers(host.elapse(20));
    });

  function removeMember(): void {
    host.change(remove(hostItemKey(endpointItem(80, 8_080))));
    elapse(20);
  }

  describe.each([
    ["logged", true],
    ["unlogged", false],
  ])("whose backend has answered a %s SYN", (_, isLogged) => {
    beforeEach(() => {
      sendSyn(isLogged);
      answerSyn();
      elapse(20);
    });

    it("completes the handshake after the backend has left its pool", () => {
      removeMember();
      expect(fromClient("A", CLIENT_ISN + 1, BACKEND_ISN + 1)).toEqual(["backend"]);
      expect(fromBackend("A", BACKEND_ISN + 1, CLIENT_ISN + 1)).toEqual(["client A"]);
      expect(host.agent.findFlows({}, 10, host.nowMs).flows).toMatchObject([{ state: "established" }]);
    });

    it.each([
      ["has got another port", () => {}],
      ["has left its pool, and has come back with another port", removeMember],
    ])("completes the handshake after the backend %s", (_, before) => {
      before();
      host.change(upsert(endpointItem(80, 9_090)));
      elapse(20);
      const ack = tcp(CLIENT, `${VIP}:80`, "A", { sequence: CLIENT_ISN + 1, acknowledgement: BACKEND_ISN + 1 });
      expect(host.fromMux(ack).toBackend.map((packet) => read(packet).flow)).toEqual([`${CLIENT} > ${DIP}:8080`]);
      const answer = tcp(`${DIP}:8080`, CLIENT, "A", { sequence: BACKEND_ISN + 1, acknowledgement: CLIENT_ISN + 1 });
      expect(host.fromBackend(answer).toWire.map((packet) => read(packet).flow)).toEqual([`${VIP}:80 > ${CLIENT}`]);
    });

    it("withholds its reset if the client has chosen another backend, and passes the next segment on", () => {
      expect(fromClient("A", CLIENT_ISN + 1, OTHER_ACK)).toEqual(["backend"]);
      expect(fromBackend("R", OTHER_ACK)).toEqual([]);
      expect(fromClient("A", CLIENT_ISN + 1, OTHER_ACK)).toEqual([OTHER_HOST]);
      expect(elapse(200), "the report that makes the MUX drop its entry").toContain(MUX);
    });

    function closeConnection(): void {
      fromClient("A", CLIENT_ISN + 1, BACKEND_ISN + 1);
      fromBackend("FA", BACKEND_ISN + 1, CLIENT_ISN + 1);
      fromClient("FA", CLIENT_ISN + 1, BACKEND_ISN + 2);
      fromBackend("A", BACKEND_ISN + 2, CLIENT_ISN + 2);
    }

    it("passes on the segments of a newer connection with these ports, if they arrive while the agent is late", () => {
      closeConnection();
      kernel.isAgentLate = true;
      kernel.nowMs += 3_000;
      expect(fromClient("A", CLIENT_ISN + 1_000_000, OTHER_ACK)).toEqual([OTHER_HOST]);
    });

    it("tracks the next connection with these ports as open, if its SYN is not logged", () => {
      closeConnection();
      elapse(20);
      sendSyn(false);
      fromBackend("SA", OTHER_ACK - 1, CLIENT_ISN + 1);
      fromClient("A", CLIENT_ISN + 1, OTHER_ACK);
      elapse(2_000);
      expect(fromClient("A", CLIENT_ISN + 1, OTHER_ACK + 1_000_000)).toEqual(["backend"]);
      expect(host.agent.findFlows({ state: "open" }, 10, host.nowMs).flows).toHaveLength(1);
    });

    it("keeps the handshake through late segments of the former connection with these ports", () => {
      fromClient("A", 1_000, 2_000);
      expect(fromBackend("R", 2_000)).toEqual([]);
      fromClient("R", 1_000);
      expect(elapse(200)).toEqual([]);
      expect(fromClient("A", CLIENT_ISN + 1, BACKEND_ISN + 1)).toEqual(["backend"]);
    });
  });

  it.each([
    ["first", true],
    ["second", false],
  ])("returns no SYN that its backend has answered, if only the %s copy is logged", (_, isFirstLogged) => {
    sendSyn(isFirstLogged);
    if (!isFirstLogged) {
      answerSyn();
      elapse(5_000); // the limit has tokens again
    }
    sendSyn(!isFirstLogged);
    if (isFirstLogged) answerSyn();
    expect(elapse(3_000)).toEqual([]);
  });

  it.each([0, 1, 30])("returns an unanswered SYN; days since an unlogged one with its ports, if any: %i", (days) => {
    if (days > 0) {
      sendSyn(false);
      answerSyn();
      kernel.nowMs += days * 86_400_000;
      elapse(20);
    }
    sendSyn(true);
    expect(elapse(3_000)).toContain(MUX);
  });

  describe("whose limited member accepts a copy of a returned SYN in a flood", () => {
    const ACK = tcp(CLIENT, `${VIP}:80`, "A", { sequence: CLIENT_ISN + 1, acknowledgement: BACKEND_ISN + 1 });
    const OTHER = "198.51.100.8:40000";

    function sendTagged(client: string, sequence: number): readonly string[] {
      const syn = encapsulate(tcp(client, `${VIP}:80`, "S", { sequence }), MUX, DIP);
      writeBackendTag(new DataView(syn.buffer), 0, tagOf(1));
      return receivers(host.wire(syn));
    }

    function fill(client: string): void {
      expect(sendTagged(client, 0)).toEqual(["backend"]);
      host.fromBackend(tcp(`${DIP}:8080`, client, "SA", { acknowledgement: 1 }));
      host.fromMux(tcp(client, `${VIP}:80`, "A", { sequence: 1, acknowledgement: 1 }));
      host.fromBackend(tcp(`${DIP}:8080`, client, "A", { sequence: 1, acknowledgement: 1 }));
      elapse(20);
    }

    function answerCopy(more: readonly HostItem[] = []): void {
      const limit = { kind: "owner", poolId: 1, dipId: 1, locator: DIP, maxConnections: 1 } as HostItem;
      host.change(...[...more, limit].map(upsert));
      elapse(20);
      fill(OTHER);
      expect(sendTagged(CLIENT, CLIENT_ISN)).toEqual([MUX]);
      host.fromMux(tcp(OTHER, `${VIP}:80`, "R", { sequence: 1 }));
      elapse(1_000);
      kernel.hasEmptyBuckets = true;
      expect(sendTagged(CLIENT, CLIENT_ISN)).toEqual(["backend"]);
      kernel.hasEmptyBuckets = false;
      answerSyn();
      elapse(20);
    }

    it.each([
      ["from a MUX", MUX, []],
      ["by second chance", OTHER_HOST, []],
      ["at a shared locator", MUX, [dipItem(SHARER.dipId, SHARER.address, DIP), ...poolOf([1, SHARER.dipId], DIP)]],
    ])("delivers the ACK that comes %s", (_, sender, more) => {
      answerCopy(more);
      const { toBackend } = host.wire(encapsulate(ACK, sender, DIP));
      expect(toBackend.map((packet) => read(packet).flow)).toEqual([`${CLIENT} > ${DIP}:8080`]);
      expect(fromBackend("A", BACKEND_ISN + 1, CLIENT_ISN + 1)).toEqual(["client A"]);
    });

    it("passes on the ACK of another backend's answer", () => {
      answerCopy();
      expect(fromClient("A", CLIENT_ISN + 1, OTHER_ACK)).toEqual([OTHER_HOST]);
    });

    it("drops the ACK if the member is full again", () => {
      answerCopy();
      elapse(1_000);
      fill("198.51.100.9:40000");
      expect(receivers(host.fromMux(ACK))).toEqual([]);
    });
  });

  it("resets a download with much data in flight at the end of its drain", () => {
    sendSyn(true);
    answerSyn();
    fromClient("A", CLIENT_ISN + 1, BACKEND_ISN + 1);
    elapse(2_000);
    host.change(upsert({ ...endpointItem(80, 8_080), ended: true } as HostItem));
    expect(elapse(40)).toContain("client R");
    expect(fromClient("A", CLIENT_ISN + 1, BACKEND_ISN + 6_000_000)).toEqual(["client R"]);
  });

  it("gives only 100 of a burst of refused handshakes an entry", () => {
    kernel.hasEmptyBuckets = true;
    for (let port = 2_000; port < 2_300; port++) {
      const client = `198.51.100.8:${port}`;
      host.fromMux(tcp(client, `${VIP}:80`, "S"));
      host.fromBackend(tcp(`${DIP}:8080`, client, "SA", { sequence: BACKEND_ISN, acknowledgement: 1 }));
      if (port === 2_000) elapse(20); // the agent learns of the flood
      host.fromBackend(tcp(`${DIP}:8080`, client, "R", { sequence: OTHER_ACK }));
    }
    expect(host.agent.telemetry.gauges().flows).toBe(100);
  });

  it("passes on a newer connection with the ports of a closed one, after the backend has left its pool", () => {
    sendSyn(true);
    answerSyn();
    fromClient("A", CLIENT_ISN + 1, BACKEND_ISN + 1);
    fromBackend("FA", BACKEND_ISN + 1, CLIENT_ISN + 1);
    fromClient("FA", CLIENT_ISN + 1, BACKEND_ISN + 2);
    fromBackend("A", BACKEND_ISN + 2, CLIENT_ISN + 2);
    removeMember();
    expect(fromClient("A", 2 * CLIENT_ISN, OTHER_ACK)).toEqual([OTHER_HOST]);
  });
});
