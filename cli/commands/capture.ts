/** `ananta capture`: packets of a backend, VIP or host, as MUXes and hosts see them (docs/reference/diagnostics.md). */
import { Command, Option } from "commander";
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { AnantaError, type ErrorCode } from "../../lib/core/errors.js";
import { hex } from "../../lib/core/hex.js";
import { listed } from "../../lib/core/listed.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import { capturedPackets, type CapturingPlace } from "../captures/captured-packets.js";
import { pcapngFile } from "../captures/pcapng-file.js";
import type { Context } from "../context.js";
import { writeNewFile } from "../terminal/new-file.js";
import { listText } from "../objects/object-columns.js";
import { parseSeconds } from "../terminal/durations.js";
import { EXIT, type ExitCode, UsageError } from "../terminal/exit-codes.js";
import { untilInterrupted } from "../terminal/interruption.js";
import { formatOption, isStructured, type Format, serializeAs } from "../terminal/output.js";
import type { Cell } from "../terminal/table.js";
import { timeText } from "../terminal/times.js";
import { vipAddressOf } from "../objects/vip-address.js";

type Place = ananta.v1.CapturePlace;

/** Default durations: FOR of a normal capture, RING of one with `--trigger`. */
const FOR = "5m";
const RING = "24h";
const BYTES = { min: 64, max: 65_535 };

export function captureCommand(context: Context): Command {
  const capture = new Command("capture").description("capture packets on MUXes and hosts, for tshark and Wireshark");
  capture
    .command("start")
    .description("start to capture; it ends by itself")
    .option("--dip <address>", "packets of this backend")
    .option("--vip <address|name>", "packets of this VIP")
    .option("--host <name>", "all packets of this host")
    .option("-t, --tenant <tenant>", "tenant of the DIP, or of the VIP's name", DEFAULT_TENANT)
    .option("--filter <filter>", 'only these, in tcpdump\'s syntax: "udp port 8080"', "")
    .option("--for <span>", `longest time, up to 168h (default ${FOR})`)
    .option("--ring <span>", "capture for this time; when there is no more room, new packets replace the oldest")
    .addOption(
      new Option("--trigger <event>", `keep only 60 s before and after each TCP reset (--ring ${RING})`).choices([
        "rst",
      ]),
    )
    .option("--snaplen <bytes>", "keep only the beginning of each packet", String(BYTES.max))
    .option("--name <name>", "name of the capture (default: a random one)")
    .addHelpText("after", "\nExits 3 when a MUX or host does not take part.\n")
    .action(context.runs(start, { isChange: true }));
  capture
    .command("stop")
    .description("end a capture; its packets can be read for a day")
    .argument("[name]", "default: the only one that is running")
    .action(context.runs(stop, { isChange: true }));
  capture
    .command("list")
    .description("captures, running and ended")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runs(list));
  capture
    .command("get")
    .description("save the packets of a capture as a new pcapng file")
    .argument("<file>", "file to write")
    .argument("[name]", "default: the newest capture")
    .action(context.runs(get));
  return capture;
}

interface StartOptions {
  readonly dip?: string;
  readonly vip?: string;
  readonly host?: string;
  readonly tenant: string;
  readonly filter: string;
  readonly for?: string;
  readonly ring?: string;
  readonly trigger?: string;
  readonly snaplen: string;
  readonly name?: string;
}

async function start(context: Context, command: Command) {
  const options = command.opts<StartOptions>();
  const { dip = "", vip = "", host = "", tenant, filter, trigger = "" } = options;
  if ([dip, vip, host].filter((text) => text !== "").length !== 1)
    throw new UsageError("give one of --dip, --vip and --host to select the packets");
  if (options.for !== undefined && options.ring !== undefined)
    throw new UsageError("--ring gives the time already; leave --for out");
  const isRing = options.ring !== undefined || trigger !== "";
  const span = options.ring ?? options.for ?? (isRing ? RING : FOR);
  const packetBytes = /^\d{1,5}$/.test(options.snaplen) ? Number(options.snaplen) : 0;
  if (packetBytes < BYTES.min || packetBytes > BYTES.max)
    throw new UsageError(`--snaplen: "${options.snaplen}" is not a number of bytes; use ${BYTES.min} to ${BYTES.max}`);
  const client = context.client(command);
  const name = options.name ?? `capture-${hex(context.shell.env.entropy(3))}`;
  const { response } = await client.changeAgain(operator.startCapture, {
    name,
    tenant,
    dip,
    vip: await vipAddressOf(client, { vip, tenant }),
    host,
    filter,
    forSeconds: parseSeconds(span, options.ring === undefined ? "--for" : "--ring", "1s", "168h"),
    ring: isRing,
    trigger,
    packetBytes,
  });
  const { places } = response;
  const taking = places.filter(isTaking);
  const refusal = places[0];
  if (refusal?.code && places.every(({ code, reason }) => code === refusal.code && reason === refusal.reason))
    throw new AnantaError(refusal.code as ErrorCode, refusal.reason);
  for (const place of places)
    if (!isTaking(place)) context.notify(`${nameOf(place)} does not take part: ${whyNot(place)}`);
  if (taking.length === 0) throw new AnantaError("UNAVAILABLE", "nothing is captured: no MUX or host takes part");
  context.print(`${name} captures on ${listed(taking.map(nameOf))} for ${span}${/\d$/.test(span) ? "s" : ""}\n`);
  return taking.length === places.length ? EXIT.ok : EXIT.unhealthy;
}

const isTaking = ({ answered, code }: Place): boolean => answered && !code;
const nameOf = ({ kind, name }: CapturingPlace): string => `${kind}/${name}`;
const whyNot = ({ answered, reason }: Place): string => (answered ? reason : "no answer in time");

async function stop(context: Context, given: string | undefined, command: Command) {
  const client = context.client(command);
  const name = given ?? onlyRunning(capturesAt(await readPlaces(client)));
  const { response } = await client.changeAgain(operator.stopCapture, { name });
  const packets = response.places.reduce((sum, { captures }) => sum + (captures[0]?.packets ?? 0), 0);
  context.print(`${name} stopped with ${packets} packets; save them with: ananta capture get FILE ${name}\n`);
  return noteSilent(context, response.places, "they capture until the time is over");
}

function onlyRunning(captures: readonly Listed[]): string {
  const running = captures.filter(({ isRunning }) => isRunning).map(({ name }) => name);
  if (running.length === 1) return running[0]!;
  throw new UsageError(
    running.length === 0 ? "no capture is running" : `${running.length} are running; name one of ${running.join(", ")}`,
  );
}

/** One capture, with its counters summed over all MUXes and hosts that take part. */
interface Listed {
  readonly name: string;
  readonly about: string;
  readonly filter: string;
  readonly startedAtMs: number;
  readonly endsAtMs: number;
  readonly isRunning: boolean;
  /** Distinct reasons why MUXes and hosts have ended the capture. */
  readonly ended: readonly string[];
  readonly packets: number;
  readonly bytes: number;
  readonly events: number;
  readonly places: readonly Place[];
}

async function readPlaces(client: Client): Promise<readonly Place[]> {
  return (await client.read(operator.listCaptures, {})).response.places;
}

/** Warns of MUXes and hosts that did not answer; `result` states the consequence. Returns the exit code. */
function noteSilent(context: Context, places: readonly Place[], result = "their packets are missing"): ExitCode {
  const silent = places.filter(({ answered }) => !answered).map(nameOf);
  if (silent.length === 0) return EXIT.ok;
  context.notify(`no answer from ${listed(silent)}: if they take part, ${result}`);
  return EXIT.unhealthy;
}

function capturesAt(places: readonly Place[]): readonly Listed[] {
  const states = places.flatMap((place) => place.captures.map((state) => ({ place, state })));
  const names = [...new Set(states.map(({ state }) => state.name))];
  const captures = names.map((name): Listed => {
    const own = states.filter(({ state }) => state.name === name);
    const sum = (pick: (state: ananta.v1.CaptureState) => number): number =>
      own.reduce((total, { state }) => total + pick(state), 0);
    const { about, filter } = own[0]!.state; // `own` is not empty
    return {
      name,
      about,
      filter,
      startedAtMs: Math.min(...own.map(({ state }) => state.startedAtMs)),
      endsAtMs: Math.max(...own.map(({ state }) => state.endsAtMs)),
      isRunning: own.some(({ state }) => !state.ended),
      ended: [...new Set(own.flatMap(({ state }) => (state.ended ? [state.ended] : [])))],
      packets: sum(({ packets }) => packets),
      bytes: sum(({ bytes }) => bytes),
      events: sum(({ events }) => events),
      places: own.map(({ place }) => place),
    };
  });
  return captures.sort((a, b) => b.startedAtMs - a.startedAtMs);
}

async function list(context: Context, command: Command) {
  const { output } = command.opts<{ readonly output: Format }>();
  const places = await readPlaces(context.client(command));
  const captures = capturesAt(places);
  if (isStructured(output)) {
    const items = captures.map((capture) => ({
      ...capture,
      startedAtMs: undefined,
      endsAtMs: undefined,
      startedAt: timeText(capture.startedAtMs),
      endsAt: timeText(capture.endsAtMs),
      places: capture.places.map(nameOf),
    }));
    context.print(serializeAs("CaptureList", { items }, output));
    return noteSilent(context, places);
  }
  if (captures.length === 0) {
    context.notify("there are no captures");
    return noteSilent(context, places);
  }
  const rows = captures.map((capture): readonly Cell[] => [
    capture.name,
    capture.about,
    capture.filter,
    capture.isRunning ? `until ${shortTime(capture.endsAtMs)}` : capture.ended.join(", "),
    capture.packets,
    capture.bytes,
    shortTime(capture.startedAtMs),
    listText(capture.places.map(nameOf), false),
  ]);
  context.printTable(["NAME", "OF", "FILTER", "STATE", "PACKETS", "BYTES", "STARTED", "PLACES"], rows);
  return noteSilent(context, places);
}

const shortTime = (ms: number): string => timeText(ms).replace(/\.\d+/, "");

async function get(context: Context, file: string, name: string | undefined, command: Command) {
  const client = context.client(command);
  const places = await readPlaces(client);
  const captures = capturesAt(places);
  const capture = name === undefined ? captures[0] : captures.find((one) => one.name === name);
  if (capture === undefined)
    throw new AnantaError("NOT_FOUND", name === undefined ? "there are no captures" : `there is no capture "${name}"`);
  let packets = 0;
  const failures: { readonly place: string; readonly error: AnantaError }[] = [];
  async function* counted() {
    const capturing = capture!.places.map(({ kind, name: place }) => ({ kind, name: place }));
    const failed = (place: CapturingPlace, error: AnantaError): void =>
      void failures.push({ place: nameOf(place), error });
    for await (const packet of capturedPackets(client, capture!.name, capturing, failed)) {
      if (packets++ % 1_000 === 0) context.progress.show(`${packets} packets`);
      yield packet;
    }
    if (failures.length === capturing.length && packets === 0) throw failures[0]!.error; // no file is written
  }
  const { env, interrupted } = context.shell;
  const bytes = await writeNewFile(env.disk, file, untilInterrupted(pcapngFile(counted()), interrupted));
  context.print(`${file}: ${packets} packets of ${capture.name}, ${bytes} bytes\n`);
  if (name === undefined && capture.name !== file && captures.some((one) => one.name === file))
    context.notify(`"${file}" is also a capture; save its packets with: ananta capture get FILE ${file}`);
  for (const { place, error } of failures)
    context.notify(`packets of ${place} are missing, because it failed meanwhile: ${error.message}`);
  const silent = noteSilent(context, places);
  return failures.length > 0 ? EXIT.unhealthy : silent;
}
