/**
 * Captures the packets of a test for its report, with `ananta capture`. Only their headers are kept, and only those of
 * this machine, because the report goes to somebody else.
 */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import { hex } from "../../lib/core/hex.js";
import { type CapturedPacket, capturedPackets } from "../captures/captured-packets.js";
import { pcapngFile } from "../captures/pcapng-file.js";
import { withoutData } from "../captures/without-data.js";
import type { ServiceClient } from "../../lib/runtime/service-client.js";
import type { Context } from "../context.js";
import type { Service } from "./test-connections.js";
import { withFields } from "../../lib/rpc/message.js";

/** Number of bytes that hold all headers, with those of the tunnel. */
const HEADER_BYTES = "128";
/** The capture ends after this time even if the command is killed. */
const LONGEST = "60s";

export interface TestCapture {
  /** Contents of a pcapng file. Null: nothing was captured, for example for lack of permission. */
  readonly packets: Uint8Array | null;
  /** Output of the `ananta capture` commands, including their errors. */
  readonly log: string;
}

export interface CaptureOptions {
  readonly client: Client;
  /** Opens the sockets for the test. */
  readonly services: ServiceClient;
  readonly service: Service;
  /** Options with which `ananta` reaches the Managers. */
  readonly connection: readonly string[];
}

/** Runs the test while its packets are captured. Nothing is captured if this machine cannot send to the service. */
export async function captured<Result>(
  context: Context,
  { client, services, service, connection }: CaptureOptions,
  test: () => Promise<Result>,
): Promise<{ readonly result: Result; readonly capture: TestCapture | undefined }> {
  const { env } = context.shell;
  const own = await services.openUdp(service.destination, service.destinationPort).catch(() => null);
  if (own === null) return { result: await test(), capture: undefined };
  own.close();
  const name = `scope-${hex(env.entropy(4))}`;
  const run = (...words: readonly string[]): Promise<string> => context.outputOf([...connection, "capture", ...words]);
  const what = ["--vip", service.destination, "--filter", `host ${own.source}`];
  const started = await run("start", ...what, "--for", LONGEST, "--snaplen", HEADER_BYTES, "--name", name);
  const result = await test();
  const log = started + (await run("stop", name));
  try {
    const { packets, missing } = await headersIn(client, name);
    return { result, capture: { packets, log: log + missing } };
  } catch (caught) {
    return { result, capture: { packets: null, log: `${log}error: ${AnantaError.from(caught).message}\n` } };
  }
}

/** Reads a capture and strips the payloads. `missing` has a line for each MUX or host that failed. */
async function headersIn(
  client: Client,
  capture: string,
): Promise<{ readonly packets: Uint8Array | null; readonly missing: string }> {
  const { response } = await client.read(operator.listCaptures, {});
  const places = response.places
    .filter(({ captures }) => captures.some(({ name }) => name === capture))
    .map(({ kind, name }) => ({ kind, name }));
  if (places.length === 0) return { packets: null, missing: "" };
  const parts: Uint8Array[] = [];
  let missing = "";
  const packets = capturedPackets(client, capture, places, ({ kind, name }, { message }) => {
    missing += `packets of ${kind}/${name} are missing: ${message}\n`;
  });
  for await (const part of pcapngFile(headersOf(packets))) parts.push(part);
  return { packets: Buffer.concat(parts), missing };
}

async function* headersOf(packets: AsyncIterable<CapturedPacket>): AsyncIterable<CapturedPacket> {
  for await (const { place, packet } of packets)
    yield { place, packet: withFields(packet, { data: withoutData(packet.data) }) };
}
