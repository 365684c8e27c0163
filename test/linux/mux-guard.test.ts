/** The table that keeps kube-proxy from answering the segments of a dead MUX's connections. */
import { execFileSync } from "node:child_process";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { writeGuard } from "../../kubernetes/pods/mux-guard.js";
import { parseIpv4 } from "../../lib/core/address.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { buildTcpPacket } from "../../lib/packet/build.js";
import { TCP_ACK, TCP_FIN, TCP_SYN } from "../../lib/packet/tcp.js";
import { Exits } from "../../mux/kernel/ports/exits.js";
import { eventually } from "../kit/until.js";
import { enterNetwork, isRoot, needsRoot, Network } from "./namespace.js";

const sh = (script: string): string => execFileSync("sh", ["-ec", script], { encoding: "utf8" });
const portsIn = (set: string): string => sh(`nft list set ip proxy ${set}`);

/** Translates port 80 as kube-proxy does, and notes the clients' ports before and behind the guard. */
const PROXY = `table ip proxy {
  set arrived { type inet_service; flags dynamic; }
  set passed { type inet_service; flags dynamic; }
  chain services { type nat hook prerouting priority dstnat; tcp dport 80 add @arrived { tcp sport } dnat to 10.244.0.9; }
  chain behind { type filter hook prerouting priority 10; tcp dport 80 add @passed { tcp sport }; }
  chain before_ipvs { type filter hook input priority -10; add @arrived { tcp sport }; }
  chain ipvs { type filter hook input priority 98; add @passed { tcp sport }; }
}`;

describe.skipIf(!isRoot)(`the guard of a node with the uplink eth1 (${needsRoot})`, () => {
  let outside: Network;
  let exits: Exits;
  let sourcePort = 20_000;

  beforeAll(async () => {
    enterNetwork();
    outside = Network.create();
    for (const n of [1, 2]) {
      sh(`ip link add eth${n} up type veth peer name far${n}; ip addr add 10.0.${n}.5/24 dev eth${n}
          ip addr add fd0${n}::5/64 dev eth${n} nodad`);
      outside.take(`far${n}`);
      outside.run(() => sh(`ip link set far${n} up; ip addr add 10.0.${n}.1/24 dev far${n}`));
      await eventually(() => expect(sh(`ip link show eth${n}`)).toContain("state UP"));
    }
    sh(`ip link add kube-ipvs0 type veth; ip addr add 203.0.113.2 dev kube-ipvs0; ip addr add 10.0.1.9 dev eth1`);
    execFileSync("nft", [PROXY]);
    await writeGuard("eth1", ["10.0.1.5"]);
    exits = outside.run(() => new Exits());
  });
  afterAll(() => {
    exits.close();
    outside.close();
  });

  it.each([
    { what: "a routed VIP", to: "203.0.113.1", at: 1, flags: TCP_ACK, passes: false },
    { what: "a VIP of a further subnet", to: "10.0.2.50", at: 2, flags: TCP_ACK, passes: false },
    { what: "that VIP, as a SYN", to: "10.0.2.50", at: 2, flags: TCP_SYN, passes: true },
    { what: "the node's address there", to: "10.0.2.5", at: 2, flags: TCP_ACK, passes: true },
    { what: "a cluster address", to: "10.96.0.1", at: 2, flags: TCP_ACK, passes: true },
    { what: "a VIP of IPVS", to: "203.0.113.2", port: 81, at: 1, flags: TCP_ACK, passes: false },
    { what: "that VIP, as a FIN", to: "203.0.113.2", port: 81, at: 1, flags: TCP_ACK | TCP_FIN, passes: false },
    { what: "that VIP, with a SYN", to: "203.0.113.2", port: 81, at: 1, flags: TCP_SYN, passes: true },
    { what: "an address of keepalived", to: "10.0.1.9", port: 81, at: 1, flags: TCP_ACK, passes: true },
  ])("a segment at eth$at to $what passes: $passes", async ({ to, port = 80, at, flags, passes }) => {
    const node = `10.0.${at}.5`;
    if (to !== node) outside.run(() => sh(`ip route replace ${to} via ${node}`));
    const addresses = { source: parseIpv4(`10.0.${at}.1`)!, destination: parseIpv4(to)! };
    const batch = new PacketBatch({ packets: 1 });
    batch.append(buildTcpPacket({ ...addresses, sourcePort: ++sourcePort, destinationPort: port, flags }));
    exits.byStack(batch, 0, null);
    await eventually(() => expect(portsIn("arrived")).toContain(String(sourcePort)));
    expect(portsIn("passed").includes(String(sourcePort))).toBe(passes);
  });
});
