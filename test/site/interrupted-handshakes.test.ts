/**
 * A handshake is interrupted, and its backend leaves the pool or dies before the client repeats the SYN. MUX and host
 * may have state of an earlier connection from the client's port, and the backend may have it in TIME-WAIT.
 */
import { afterEach, describe, expect, it } from "vitest";
import type { IpAddress, Port } from "../../lib/core/brands.js";
import { readPacket } from "../../sandbox/endpoints/packets.js";
import type { RouterPort } from "../../sandbox/router-model.js";
import { Client, echo } from "./port-client.js";
import { address, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const [VIP, OTHER_VIP] = [address("203.0.113.10"), address("203.0.113.11")];
const DIPS = ["10.0.1.1", "10.0.2.1", "10.0.3.1"];
const ECHO_PORT = 7 as Port;
const CLIENTS_EACH = 18;

let site: WholeSite;
afterEach(() => site.stop());

/** Earlier connections from a client's port, by how they end. `OTHER_VIP` leads to the backend that will leave. */
const FORMER: readonly { what: string; vip: IpAddress | null; end?: (client: Client) => void }[] = [
  { what: "none", vip: null },
  { what: "closed by the client", vip: VIP, end: (client) => client.close() },
  { what: "closed by the backend", vip: VIP, end: (client) => client.send("close") },
  { what: "reset by the backend", vip: VIP, end: (client) => client.send("reset") },
  { what: "closed by the backend, through another VIP", vip: OTHER_VIP, end: (client) => client.send("close") },
];

/** Where packets are lost at first, and after the SYN has passed. Answers that are `late` arrive after its copy. */
type Loss = "none" | "before the MUX" | "behind the MUX" | "answers" | "late";
const FAULTS: readonly { fault: string; first: Loss; then: Loss; dies?: true }[] = [
  { fault: "nothing is lost", first: "none", then: "none" },
  { fault: "the SYN is lost behind the MUX", first: "behind the MUX", then: "behind the MUX" },
  { fault: "the answer to the SYN is lost", first: "answers", then: "answers" },
  { fault: "the answer to the SYN is late", first: "late", then: "late" },
  { fault: "the client's next segment is lost before the MUX", first: "late", then: "before the MUX" },
  { fault: "the client's next segment is lost behind the MUX", first: "late", then: "behind the MUX" },
  { fault: "the SYN is lost, and the host dies", first: "behind the MUX", then: "behind the MUX", dies: true },
  { fault: "the answer is lost, and the host dies", first: "answers", then: "answers", dies: true },
];

const APART = DIPS.map((dip) => [dip]);
const SHARING = [DIPS.slice(0, 2).map((dip) => ({ dip, locator: "10.0.9.1" })), DIPS.slice(2)];
const WITHOUT_FIRST = DIPS.slice(1).map((dip) => ({ dip }));
const FIRST_DRAINED = DIPS.map((dip, at) => ({ dip, weight: at === 0 ? 0 : 1 }));

const POOLS = [
  { pool: "a default pool", spec: {}, hosts: APART, members: WITHOUT_FIRST },
  { pool: "a pool without redispatch", spec: { redispatch: false }, hosts: APART, members: WITHOUT_FIRST },
  { pool: "least connections", spec: { balance: "leastConnections" }, hosts: APART, members: WITHOUT_FIRST },
  { pool: "a shared locator", spec: {}, hosts: SHARING, members: FIRST_DRAINED },
];

describe.each(POOLS)("with $pool, a connection opens although its first backend is gone", (chosen) => {
  const { spec, hosts, members } = chosen;
  it.each(FAULTS.map((each) => [each.fault, each] as const))("if %s", async (_, { first, then, dies }) => {
    const cases = FORMER.flatMap((former) => Array.from({ length: CLIENTS_EACH }, () => former));
    let clients: readonly Client[] = [];
    const late: (() => void)[] = [];
    let loss: Loss = "none";

    const firewall = (packet: Uint8Array, { kind }: RouterPort): boolean => {
      if (kind === "mux") return loss === "before the MUX" && readPacket(packet).kind === "tcp";
      if (kind === "host") return loss === "behind the MUX" && Buffer.from(packet).includes(clientAddress);
      const read = readPacket(packet.slice());
      if (read.kind !== "tcp") return false;
      const deliver = (): void => clients[read.tuple.destinationPort - 1_024]!.receive(read.segment);
      if (loss === "late") late.push(deliver);
      else if (loss !== "answers") deliver();
      return true;
    };
    const deliverLate = (): void => late.splice(0).forEach((deliver) => deliver());
    let clientAddress = Buffer.alloc(4);
    const rules = (pool: string) => ({ rules: [ruleObject(`tcp/80 -> ${pool}:${ECHO_PORT}`)] });
    site = await WholeSite.start(
      {
        name: expect.getState().currentTestName ?? "",
        hosts,
        muxes: 1,
        managers: 1,
        firewall,
      },
      poolObject("web", DIPS, spec),
      poolObject("first", DIPS.slice(0, 1)),
      vipObject("web", VIP, rules("web")),
      vipObject("other", OTHER_VIP, rules("first")),
    );
    const inject = await site.injector();
    clients = cases.map((__, at) => new Client(site, inject, 1_024 + at));
    clientAddress = Buffer.from(site.clients[0]!.address.split(".").map(Number));
    for (const [host, backends] of hosts.entries())
      for (const n of backends.keys()) site.backend(host + 1, n + 1).listen(ECHO_PORT, echo);
    await site.advance(3_000);

    for (const [at, { vip }] of cases.entries()) if (vip !== null) clients[at]!.connect(vip);
    await site.advance(500);
    for (const [at, { end }] of cases.entries()) end?.(clients[at]!);
    await site.advance(500);

    loss = first;
    for (const client of clients) {
      client.connect(VIP);
      site.add(client);
    }
    await site.advance(20);
    loss = then;
    if (then !== "late") deliverLate();
    await site.advance(400);
    if (dies) site.killHost(1);
    else await site.apply(poolObject("web", [], { ...spec, members }));
    const isLate = loss === "late";
    loss = isLate ? loss : "none";
    await site.advance(700); // the clients repeat their SYNs
    loss = "none";
    deliverLate();

    for (const text of ["one ", "two"]) {
      await site.advance(3_000);
      for (const client of clients) client.send(text);
      await site.advance(20_000);
    }
    const failed = cases.map(({ what }, at) => `${what}: "${clients[at]!.heard}"`);
    expect([...new Set(failed.filter((text) => !text.endsWith('"one two"')))]).toEqual([]);
  });
});
