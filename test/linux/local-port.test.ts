import { createHash } from "node:crypto";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import { RESERVED_ADDRESSES } from "../../agent/dataplane/reserved.js";
import { buildSegment } from "../../agent/dataplane/segment.js";
import { createRandom } from "../../lib/core/random.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { addressKey, loadHostObject, SERVER } from "../../agent/kernel/host-programs.js";
import { TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { InterfaceSetup } from "../../agent/kernel/network/own-addresses.js";
import { LocalPort } from "../../agent/kernel/ports/local-port.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { createPacketHeader } from "../../lib/packet/ipv4.js";
import { parseIpPacket } from "../../lib/packet/parse.js";
import { TCP_ACK, TCP_SYN } from "../../lib/packet/tcp.js";
import { until } from "../kit/until.js";
import { SEED } from "../packet/packet-kit.js";
import { enterNetwork, ip, isRoot, needsRoot } from "./namespace.js";

const ROUTER_MAC = "02:00:00:00:00:09";

/** A network namespace with one server, whose router accepts everything and answers nothing. */
function server(address: string, addressIpv6: string, router: string, routerIpv6: string): LocalPort {
  enterNetwork();
  ip("link", "add", "up0", "type", "veth", "peer", "name", "far0");
  ip("link", "set", "far0", "up");
  ip("addr", "add", `${address}/24`, "dev", "up0");
  ip("addr", "add", `${addressIpv6}/64`, "dev", "up0", "nodad");
  ip("link", "set", "up0", "up");
  ip("route", "add", "default", "via", router);
  ip("-6", "route", "add", "default", "via", routerIpv6);
  for (const neighbour of [router, routerIpv6]) ip("neigh", "replace", neighbour, "lladdr", ROUTER_MAC, "dev", "up0");
  const host = loadHostObject();
  const maps = new Map(["flows", "records", "addresses", "muxes"].map((name) => [name, host.map(name).fd]));
  const own = [address, addressIpv6];
  for (const text of own) host.map("addresses").set(addressKey(addressWords(text)!), Uint32Array.of(SERVER));
  const port = new LocalPort({ maps, reserved: RESERVED_ADDRESSES, network: HostNetwork.shared });
  port.keep(ifNameToIndex("up0"), []);
  port.setRules({ outbound: new Set(own as IpAddress[]), vips: new Set(), inside: new Set() });
  return port;
}

describe.skipIf(!isRoot)(`a port to the server itself (${needsRoot})`, () => {
  let port: LocalPort;
  let listener: Server;
  let listening: number;

  beforeEach(async () => {
    port = server("10.9.0.2", "fd00:9::2", "10.9.0.1", "fd00:9::1");
    listener = createServer({ allowHalfOpen: true }).listen(0, "::");
    await once(listener, "listening");
    listening = (listener.address() as AddressInfo).port;
  });
  afterEach(() => {
    listener.close();
    port.close();
    HostNetwork.shared.close();
  });

  it.each([
    ["198.51.100.9", "10.9.0.2"],
    ["2001:db8::9", "fd00:9::2"],
    ["169.254.100.1", "10.9.0.2"],
    ["fe80::a9fe:6401", "fd00:9::2"],
  ])("the answer to a SYN from %s returns to the agent", async (client, dip) => {
    const how = { kind: 0, segmentBytes: 0 };
    const batch = new PacketBatch();
    const [source, destination] = [addressWords(client)!, addressWords(dip)!];
    batch.append(buildSegment({ source, destination, sourcePort: 5555, destinationPort: listening, flags: TCP_SYN }));
    port.send(batch, 0, how);
    const answers: Uint8Array[] = [];
    port.start((received) => answers.push(received.packet(0).slice()));
    await until(() => answers.length === 1);
    const header = createPacketHeader();
    expect(parseIpPacket(new DataView(answers[0]!.buffer), 0, answers[0]!.length, header)).toBe(NO_FAULT);
    expect(header).toMatchObject({
      sourcePort: listening,
      destinationPort: 5555,
      tcpFlags: TCP_SYN | TCP_ACK,
    });
  });

  // An agent that starts with stored rules. An answer that left untranslated would be reset by its client.
  it("leaves the programs of the earlier agent attached while the next one prepares its own", () => {
    const uplink = ifNameToIndex("up0");
    const hasProgram = (): boolean =>
      new TcHook(uplink, "egress", undefined, 0xa17b).positionOf("ananta_leaving") !== "gone";
    const seen: boolean[] = [];
    const restore = vi
      .spyOn(InterfaceSetup.prototype, "restore")
      .mockImplementation(() => void seen.push(hasProgram()));
    port.close();
    port = new LocalPort({ maps: new Map(), reserved: RESERVED_ADDRESSES, network: HostNetwork.shared });
    port.setRules({ outbound: new Set(), vips: new Set(), inside: new Set() });
    port.keep(uplink, []);
    restore.mockRestore();
    expect([...seen, hasProgram()]).toEqual([true, true]);
  });

  it("takes an interface that has just gone for no fault", () => {
    const uplink = ifNameToIndex("up0");
    port.keep(uplink, [9_999]);
    expect(port.nics).toEqual([uplink]);
  });

  // Two servers, each in its own namespace, connected only through this process.
  it.each([
    ["10.9.0.2", "198.51.100.9"],
    ["fd00:9::2", "2001:db8::9"],
  ])("carries 2 MB from %s to %s and back, most of it in super-packets", async (dip) => {
    const client = server("198.51.100.9", "2001:db8::9", "198.51.100.1", "2001:db8::1");
    const seen = { packets: 0, longest: 0 };
    const carry = (from: LocalPort, to: LocalPort): void =>
      from.start((batch, how) => {
        for (let index = 0; index < batch.count; index++) to.send(batch, index, how);
        seen.packets += batch.count;
        seen.longest = Math.max(seen.longest, ...batch.lengths.subarray(0, batch.count));
      });
    carry(port, client);
    carry(client, port);
    const random = createRandom(SEED);
    const bytes = Uint8Array.from({ length: 2_000_000 }, () => random.below(256));
    const socket = connect({ port: listening, host: dip, allowHalfOpen: true });
    const [accepted] = (await once(listener, "connection")) as [Socket];
    const hash = async (from: Socket): Promise<string> => {
      const sum = createHash("sha256");
      from.on("data", (chunk: Uint8Array) => void sum.update(chunk));
      await once(from, "end");
      return sum.digest("hex");
    };
    const hashes = Promise.all([hash(socket), hash(accepted)]);
    socket.end(bytes);
    accepted.end(bytes);
    const expected = createHash("sha256").update(bytes).digest("hex");
    expect(await hashes).toEqual([expected, expected]);
    expect(seen.longest).toBeGreaterThan(32_768);
    expect(seen.packets).toBeLessThan(bytes.length / 1_500);
    client.close();
  });
});
