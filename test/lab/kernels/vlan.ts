/** A DMZ on a VLAN of the uplink. It needs a guest, because this machine's kernel may have no VLAN devices. */
import { expect } from "../checks/check.js";
import { on, shell, until } from "../site/commands.js";
import { vipOnly } from "../site/objects.js";
import { SITE } from "../site/plan.js";
import { addressPool, inDmz } from "../site/three-networks.js";
import { type Guest, PATIENCE_SECONDS } from "./guest.js";
import { useTags, VLAN } from "./layouts.js";
import { applyAt, NIC, expectServed, HTTP } from "./one-server.js";

const [VISITOR, SERVER, VIP] = [inDmz(3), inDmz(12), inDmz(100)];

/** Adds the VLAN to a guest that has all roles. Throws unless its VIP is served there, and only there. */
export async function expectVlanServed(guest: Guest): Promise<string> {
  await shell(`ip netns add ${SITE}-visitor`);
  await on("router", `ip link add link ${NIC} name dmz netns ${SITE}-visitor type macvlan`);
  await useTags("visitor", "dmz");
  await on("visitor", `ip addr add ${VISITOR.ipv4}/24 dev dmz; ip link set dmz up`);
  await guest.run(`ip link add link ${NIC} name dmz up type vlan id ${VLAN}; ip addr add ${SERVER.ipv4}/24 dev dmz`);
  await applyAt(guest, [addressPool("dmz", VIP, "mode: layer2"), vipOnly("dmz", VIP.ipv4, HTTP)]);
  await until("an answer in the VLAN", PATIENCE_SECONDS, () => on("visitor", `curl -sSf -m 3 ${VIP.ipv4}`));
  const answers = await on("visitor", `curl -sSf -m 30 -H 'Connection: close' 'http://${VIP.ipv4}/[1-50]'`);
  expect(answers === VISITOR.ipv4.repeat(50), `50 connections got: ${answers}`);
  await on("visitor", `ping -c 1 -w 30 ${VIP.ipv4}`);
  const untagged = await on(
    "router",
    `ip route add ${VIP.ipv4} dev ${NIC}; ping -c 1 -W 3 ${VIP.ipv4} >/dev/null || true; ip neigh show ${VIP.ipv4}`,
  );
  expect(/FAILED|INCOMPLETE/.test(untagged), `ARP without a tag was answered: ${untagged}`);
  await expectServed(10);
  return "50 connections and ping with tags, and no ARP answer without";
}
