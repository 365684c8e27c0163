/** Answers of a host to the questions of `ananta scope`. */
import { expect, test } from "vitest";
import type { DipId } from "../../../lib/core/brands.js";
import type { ListeningSocket } from "../../../agent/kernel/network/socket-tables.js";
import { answerChecks, type CheckedHost, backendSockets } from "../../../agent/control/flow-checks.js";
import { ananta } from "../../../proto/gen/wire.js";
import { decoded } from "../../kit/decoded.js";

const hostWith = (sockets: readonly ListeningSocket[]): CheckedHost => ({
  admissionOf: () => ({ port: 8080, drop: null }),
  packetsOf: () => ({ packetsIn: 0, packetsOut: 0 }),
  packetsOfDip: () => 0,
  healthHistoryOf: () => [],
  ipv4PortsOf: () => new Set([80, 81, 82, 83]),
  checkPort: (_dipId, port) =>
    Promise.resolve(port === 80 || port === 83 ? "refused" : port === 81 ? "open" : "silent"),
  socketsOf: () => Promise.resolve({ hiddenBecause: null, sockets, listenOverflows: 0 }),
});

test("connections that wait at all sockets of a port are added up", async () => {
  // As nginx has them: one socket for IPv4, one for IPv6.
  const sockets = [
    { protocol: "tcp", address: "*", port: 8080, waiting: 0 },
    { protocol: "tcp", address: "*", port: 8080, waiting: 129 },
    { protocol: "tcp", address: "*", port: 22, waiting: 5 },
    { protocol: "udp", address: "*", port: 8080, waiting: 7 },
  ] as const;
  const host = hostWith(sockets);
  const flow = { protocol: 6, source: "198.51.100.7", sourcePort: 40_000, destination: "203.0.113.10" };
  const checks = [
    decoded(ananta.v1.FlowCheck, { dipId: 1, flow: { ...flow, destinationPort: 80 }, connectPorts: [8080] }),
  ];
  expect(await answerChecks(host, checks)).toMatchObject([{ port: 8080, connected: ["silent"], waiting: 129 }]);
});

test("a service that refuses IPv4 does not listen for IPv4 VIPs", async () => {
  const socket = { protocol: "tcp", address: "*", waiting: 0 } as const;
  const sockets = [
    { ...socket, port: 80, isIpv6: true }, // IPV6_V6ONLY
    { ...socket, port: 81, isIpv6: true }, // takes both families
    { ...socket, port: 82 },
    { ...socket, port: 82, isIpv6: true },
    { ...socket, port: 83, isIpv6: true },
    { ...socket, port: 83, address: "127.0.0.1" },
    { ...socket, port: 8443, isIpv6: true }, // no rule of an IPv4 VIP leads there, so it is not asked
  ] as const;
  const found = await backendSockets(hostWith(sockets as readonly ListeningSocket[]), 1 as DipId);
  expect(found.sockets?.map(({ address, port }) => `${address}:${port}`)).toEqual([
    "*:81",
    "*:82",
    "*:82",
    "127.0.0.1:83",
    "*:8443",
  ]);
});
