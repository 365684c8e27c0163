/** The filters of MUX and agent work on kernels that leave a socket little room for one. */
import { existsSync, writeFileSync } from "node:fs";
import { beforeAll, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { MUX_OBJECT } from "../../mux/kernel/mux-program.js";
import { HOST_OBJECT, addressKey } from "../../agent/kernel/host-programs.js";
import { NOT_CUT, PacketSocket } from "../../lib/linux/ports/packet-socket.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { until } from "../kit/until.js";
import { batchOf, packetsOf, udp } from "../packet/packet-kit.js";

/** Network namespaces have this setting from Linux 6.8 on. Earlier kernels have little room by default. */
const OPTMEM_MAX = "/proc/sys/net/core/optmem_max";
const HEADER = Uint8Array.of(2, 0, 0, 0, 0, 2, 2, 0, 0, 0, 0, 1, 8, 0);
const VIP = "203.0.113.10" as IpAddress;

const open = (name: string, filter: number | (() => void)): PacketSocket =>
  new PacketSocket({ interface: ifNameToIndex(name), frames: 128, filter });

describe.runIf(isRoot)("a socket with room for 128 instructions (needs root)", () => {
  beforeAll(() => {
    enterOwnNetwork();
    if (existsSync(OPTMEM_MAX)) writeFileSync(OPTMEM_MAX, "1024");
    ip("link add near address 02:00:00:00:00:02 type veth peer name far");
    ip("link set near up");
    ip("link set far up");
  });

  it("gets the packets that the MUX's filter selects, and no others", async () => {
    const object = new BpfObject(MUX_OBJECT);
    object.map("listed").set(addressKey(addressWords(VIP)!), Uint32Array.of(1));
    const [mux, router] = [open("near", object.program("hears_mux")), open("far", () => undefined)];
    const [other, wanted] = [udp("198.51.100.2:5000", "192.0.2.9:53"), udp("198.51.100.2:5000", `${VIP}:53`)];
    for (const packet of [other, wanted]) router.send(batchOf(packet), 0, HEADER, NOT_CUT);
    router.flush();
    const batch = new PacketBatch();
    await until(() => mux.receive(batch, 0, { kind: 0, segmentBytes: 0 }) > 0);
    expect(packetsOf(batch)).toEqual([wanted]);
    for (const each of [mux, router, object]) each.close();
  });

  it("takes every filter of the agent", () => {
    const object = new BpfObject(HOST_OBJECT);
    const filters = object.programNames.filter((name) => name.startsWith("hears_"));
    expect(filters).toContain("hears_wire");
    for (const name of filters) expect(() => open("near", object.program(name)).close(), name).not.toThrow();
    object.close();
  });
});
