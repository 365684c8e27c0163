/** The queues in which packets wait for a MUX's process, on a real interface. */
import { afterEach, beforeAll, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { QUEUE_PACKETS } from "../../lib/linux/ports/tap-device.js";
import { markRelayed } from "../../lib/packet/relay-mark.js";
import type { XdpIoConfig } from "../../mux/config.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { eventually, until } from "../kit/until.js";
import { SITE, VIP } from "../mux/dataplane/mux-kit.js";
import { asFirstFragment } from "../packet/first-fragment.js";
import { encapsulate, tcp, udp } from "../packet/packet-kit.js";
import { addRouter, makeCable, MuxOnCable, removeCable, Wire } from "./mux-on-cable.js";

const [OWN, OTHER] = ["10.9.0.2", "10.9.0.3"];
const CLIENT = "198.51.100.7:40000";
const EXCESS = 500;
const MESSAGES = [
  encapsulate(udp("169.254.255.5:46804", "169.254.255.5:46804", new Uint8Array(32)), OTHER, OWN), // of a host
  udp(`${OTHER}:46802`, `${OWN}:46802`), // of a peer
];

const fragment = (vip = VIP): Uint8Array => asFirstFragment(udp(CLIENT, `${vip}:80`, new Uint8Array(8)));

function relayed(packet: Uint8Array): Uint8Array {
  const relay = encapsulate(packet, OTHER, OWN);
  markRelayed(new DataView(relay.buffer), 0);
  return relay;
}

describe.skipIf(!isRoot)("a MUX's tap device (needs root)", () => {
  let mux: MuxOnCable;
  let wire: Wire;

  function start(config: Partial<XdpIoConfig> = {}): void {
    makeCable();
    addRouter();
    mux = new MuxOnCable(SITE, config);
    wire = new Wire();
  }

  /** Sends more of `flood` than a queue holds, then `others`, while the process reads nothing. Returns the losses. */
  async function lostAfter(flood: Uint8Array, others: readonly Uint8Array[]): Promise<number> {
    for (let sent = 0; sent < QUEUE_PACKETS + EXCESS; sent++) wire.send(flood);
    for (const packet of others) wire.send(packet);
    await until(() => mux.packetsRead + mux.io.counters.lost === QUEUE_PACKETS + EXCESS + others.length);
    return mux.io.counters.lost;
  }

  beforeAll(() => enterOwnNetwork());
  afterEach(() => {
    mux.stop();
    wire.close();
    removeCable();
  });

  it.each([
    { what: "fragments", flood: fragment(), config: {} },
    { what: "fragments that a peer relays", flood: relayed(fragment()), config: {} },
    { what: "segments, without `fast`", flood: tcp(CLIENT, `${VIP}:80`, "A"), config: { fast: false } },
  ])("has room for hosts and peers in a flood of $what", async ({ flood, config }) => {
    start(config);
    expect(await lostAfter(flood, MESSAGES)).toBe(EXCESS);
  });

  it("has that room again after it was deleted", async () => {
    start();
    ip("link del ananta-mux");
    await eventually(() => ip("link show ananta-mux"));
    expect(await lostAfter(fragment(), MESSAGES)).toBe(EXCESS);
  });

  it("loses the packets of all VIPs alike, as fair shares assume", async () => {
    start();
    const other = "203.0.113.11" as IpAddress;
    mux.io.take([other]);
    expect(await lostAfter(fragment(), [fragment(other), relayed(fragment(other))])).toBe(EXCESS + 2);
  });
});
