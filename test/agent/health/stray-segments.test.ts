// Segments of a backend that belong to no health check under way.
import { expect, it } from "vitest";
import { HEALTH_CHECK_PORTS, HEALTH_CHECK_SOURCES } from "../../../agent/dataplane/reserved.js";
import { HealthChecker } from "../../../agent/health/health-checker.js";
import { openTls } from "../../../agent/health/tls-session.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import { TCP_SEQUENCE } from "../../../lib/packet/tcp.js";
import { batchOf, read, SEED, tcp } from "../../packet/packet-kit.js";
import { healthCheckItem } from "./check-kit.js";

const BACKEND = "10.0.0.1" as IpAddress;
const LAST_PORT = HEALTH_CHECK_PORTS.first + HEALTH_CHECK_PORTS.count - 1;

function bench() {
  const sent: Uint8Array[] = [];
  const checker = new HealthChecker({
    random: createRandom(SEED),
    transmit: (_dipId, packet) => sent.push(packet),
    openTls,
    findLogin: () => "",
  });
  const receive = (port: number, flags: string): void => {
    const packet = tcp(`${BACKEND}:8080`, `${HEALTH_CHECK_SOURCES.ipv4}:${port}`, flags, { acknowledgement: 777 });
    checker.receive(batchOf(packet), 0, 1, 0);
  };
  return { checker, sent, receive };
}
const summary = (packet: Uint8Array): string =>
  `${read(packet).flags} ${new DataView(packet.buffer, packet.byteOffset).getUint32(20 + TCP_SEQUENCE)}`;

it.each([
  { flags: "A", port: HEALTH_CHECK_PORTS.first, answers: ["R 777"] },
  { flags: "SA", port: LAST_PORT, answers: ["R 777"] },
  { flags: "FA", port: LAST_PORT, answers: ["R 777"] },
  { flags: "RA", port: LAST_PORT, answers: [] },
  { flags: "S", port: LAST_PORT, answers: [] },
  { flags: "A", port: HEALTH_CHECK_PORTS.first - 1, answers: [] },
  { flags: "A", port: LAST_PORT + 1, answers: [] }, // of a hairpin flow
])("a segment $flags to port $port gets $answers", ({ flags, port, answers }) => {
  const { checker, sent, receive } = bench();
  receive(port, flags);
  expect(sent.map(summary)).toEqual(answers);
  expect(checker.isBusy).toBe(false);
});

it("a check resets an earlier agent's connection with its ports, and repeats its SYN at the next tick", () => {
  const { checker, sent, receive } = bench();
  const path = { source: HEALTH_CHECK_SOURCES.ipv4, target: BACKEND };
  checker.start({ check: healthCheckItem(), address: BACKEND, path, isSynOnly: false }, 0, () => expect.unreachable());
  const syn = sent[0]!;
  receive(new DataView(syn.buffer, syn.byteOffset).getUint16(20), "A");
  checker.tick(20);
  checker.tick(40);
  expect(sent.map(summary)).toEqual([summary(syn), "R 777", summary(syn)]);
});
