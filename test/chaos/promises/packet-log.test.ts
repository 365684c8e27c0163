import { expect, it } from "vitest";
import type { RouterPort } from "../../../sandbox/router-model.js";
import { encapsulate, tcp } from "../../packet/packet-kit.js";
import { PacketLog } from "./packet-log.js";

const host = (name: string): RouterPort => ({ kind: "host", name, address: "" });
const [CLIENT, VIP] = ["198.51.100.7:40000", "203.0.113.10:80"];

it("packets of a connection are found by its client, and with the hosts that got them", () => {
  const log = new PacketLog();
  const syn = tcp(CLIENT, VIP, "S");
  log.forwarded(syn, { kind: "mux", name: "mux-1", address: "" }, 1_000);
  for (const name of ["host-1", "host-2"]) log.forwarded(encapsulate(syn, "10.255.0.1", "10.1.1.1"), host(name), 1_001);
  log.forwarded(encapsulate(tcp(CLIENT, VIP, "A"), "10.255.0.1", "10.1.1.1"), host("host-3"), 1_002);
  log.forwarded(tcp(VIP, CLIENT, "SA"), { kind: "local", name: "198.51.100.7" }, 1_003);
  const { lines, hosts, synHosts } = log.of(CLIENT);
  expect(lines).toHaveLength(5);
  expect(lines[0]).toMatch(/^1\.000 to mux-1: SYN, seq \d+, ack \d+, 0 bytes$/);
  expect([[...hosts], [...synHosts]]).toEqual([
    ["host-1", "host-2", "host-3"],
    ["host-1", "host-2"],
  ]);
  expect(log.of("198.51.100.7:40001").lines).toEqual([]);
});
