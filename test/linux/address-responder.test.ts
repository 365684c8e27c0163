/** Answers to the kernel's own questions, over a veth pair. */
import { execFileSync } from "node:child_process";
import { afterEach, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { AddressResponder } from "../../lib/linux/network/address-responder.js";
import { eventually, until } from "../kit/until.js";
import { enterNetwork, ip, isRoot, Network, needsRoot, showNetworkInSys } from "./namespace.js";

const VIPS = ["203.0.113.10", "2001:db8:113::10"] as IpAddress[];
const OTHER = "203.0.113.11";

describe.skipIf(!isRoot)(`the responder for addresses (${needsRoot})`, () => {
  let responder: AddressResponder | null = null;
  let asker: Network | null = null;
  afterEach(() => {
    responder?.close();
    asker?.close();
  });

  /** Makes the kernel at the other end ask for an address, and returns the hardware address that it then knows. */
  async function asked(address: string): Promise<string | null> {
    const show = (): string => asker!.run(() => execFileSync("ip", ["neigh", "show", address]).toString());
    asker!.run(() => {
      ip("neigh", "flush", "dev", "near");
      ip("neigh", "replace", address, "dev", "near", "nud", "none");
      ip("neigh", "replace", address, "dev", "near", "use"); // the kernel asks now
    });
    const [, mac] = await until(`the kernel's verdict on ${address}`, () => /lladdr (\S+)|FAILED/.exec(show()));
    return mac ?? null;
  }

  it("answers the kernel's ARP and neighbour discovery for its addresses only, corrects neighbours, and finds theirs", async () => {
    enterNetwork();
    showNetworkInSys();
    asker = Network.create();
    ip("link", "add", "eth0", "type", "veth", "peer", "name", "near");
    asker.take("near");
    ip("link", "set", "eth0", "up");
    asker.run(() => {
      ip("link", "set", "near", "up");
      ip("addr", "add", "10.9.0.1/24", "dev", "near");
      ip("addr", "add", "fd00:9::1/64", "dev", "near", "nodad");
    });
    const mac = /ether (\S+)/.exec(execFileSync("ip", ["link", "show", "eth0"]).toString())?.[1];
    responder = new AddressResponder("eth0");
    responder.answerFor(VIPS);
    expect([await asked(VIPS[0]!), await asked(VIPS[1]!), await asked(OTHER)]).toEqual([mac, mac, null]);

    const wrong = "02:00:00:00:00:99";
    for (const vip of VIPS)
      asker.run(() => ip("neigh", "replace", vip, "lladdr", wrong, "dev", "near", "nud", "stale"));
    responder.announce(VIPS);
    const known = (vip: string): string => asker!.run(() => execFileSync("ip", ["neigh", "show", vip]).toString());
    await eventually(() => expect(VIPS.map((vip) => known(vip).includes(String(mac)))).toEqual([true, true]));

    const own = asker.run(() => /ether (\S+)/.exec(execFileSync("ip", ["link", "show", "near"]).toString())?.[1]);
    const taken = ["10.9.0.1", "fd00:9::1"] as IpAddress[];
    expect([...(await responder.othersWith([...VIPS, ...taken]))]).toEqual(taken.map((address) => [address, own]));

    asker.run(() => ip("link", "set", "near", "address", String(mac))); // its answers look like the responder's own
    expect([...(await responder.othersWith(taken))]).toEqual([]);
    asker.run(() => ip("link", "set", "near", "address", String(own)));

    responder.answerFor([]);
    expect(await asked(VIPS[0]!)).toBeNull();
  });
});
