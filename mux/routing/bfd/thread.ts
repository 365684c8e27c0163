/**
 * The thread that runs the BFD sessions of a process. A busy event loop of the main thread does not delay its packets.
 * If that loop has not run for `LOOP_SILENT_MS`, the process cannot forward packets, and the thread takes all sessions
 * down.
 */
import { randomInt } from "node:crypto";
import type { Socket } from "node:dgram";
import { parentPort, workerData } from "node:worker_threads";
import { type BfdCommand, type BfdEvent, type BfdNeighbour, type BfdThreadData, STOP } from "./messages.js";
import { raisePriority } from "./priority.js";
import { BfdSession } from "./session.js";
import { BFD_PORT, openReceiver, openSender, scoped } from "./socket.js";

const LOOP_SILENT_MS = 2_000;
/** Maximum sleep in ms, after which the thread checks the main thread's heartbeat. */
const LOOK_MS = 250;
/** Interval in ms of attempts to open sockets. An address may come back, or another program may release the port. */
const REOPEN_MS = 500;

const { intervalMs, multiplier, heartbeat } = workerData as BfdThreadData;
const main = parentPort!; // this file runs as a worker only

interface Neighbour extends BfdNeighbour {
  readonly session: BfdSession;
  sender: Socket | null;
  /** Reason why the sockets cannot be opened; null: they are open. */
  socketProblem: string | null;
  reported: string;
}

/** Receiving sockets by local address (`endOf`). Routers on one network share a socket. */
const receivers = new Map<string, Socket>();
const neighbours = new Map<string, Neighbour>();
const endOf = ({ own, scope }: BfdNeighbour): string => `${own}%${scope}`;
const keyOf = (neighbour: BfdNeighbour): string => `${endOf(neighbour)} ${neighbour.router}`;

/** Starts and stops sessions to match `wanted`. Sessions of unchanged neighbours continue. */
function setNeighbours(wanted: readonly BfdNeighbour[]): void {
  for (const [key, each] of neighbours) {
    if (wanted.some((other) => keyOf(other) === key)) continue;
    neighbours.delete(key);
    each.session.stop();
    setImmediate(() => each.sender?.close()); // after its last packet has been sent
    if (!isStopping) report(each);
  }
  for (const [end, receiver] of receivers) {
    if (wanted.some((other) => endOf(other) === end)) continue;
    receivers.delete(end);
    receiver.close();
  }
  for (const neighbour of wanted)
    if (!neighbours.has(keyOf(neighbour))) neighbours.set(keyOf(neighbour), create(neighbour));
  open();
}

function create(neighbour: BfdNeighbour): Neighbour {
  const session = new BfdSession({
    intervalMs,
    multiplier,
    discriminator: randomInt(1, 2 ** 32),
    random: Math.random,
    // A packet that cannot be sent counts as lost.
    send: (packet) => each.sender?.send(packet, BFD_PORT, scoped(neighbour.router, neighbour), () => undefined),
  });
  const each: Neighbour = { ...neighbour, session, sender: null, socketProblem: null, reported: "" };
  return each;
}

function report(each: Neighbour): void {
  const { router, session, socketProblem } = each;
  const event: BfdEvent = { router, obstacle: session.obstacle, socketProblem };
  const text = JSON.stringify(event);
  if (text !== each.reported) main.postMessage(event);
  each.reported = text;
}

/** Opens missing sockets: at the start, and after errors. */
function open(): void {
  for (const each of neighbours.values()) {
    const failed = (error: unknown): void => {
      each.sender?.close();
      each.sender = null;
      each.socketProblem = error instanceof Error ? error.message : String(error);
    };
    try {
      if (!receivers.has(endOf(each))) receivers.set(endOf(each), listen(each));
      each.sender ??= openSender(each, Math.random)
        .on("error", failed)
        .on("listening", () => (each.socketProblem = null));
    } catch (error) {
      failed(error);
    }
  }
}

function listen(neighbour: BfdNeighbour): Socket {
  const end = endOf(neighbour);
  const receiver = openReceiver(neighbour);
  receiver.on("message", (packet, { address }) => {
    const each = neighbours.get(`${end} ${address.replace(/%.*/, "")}`);
    if (each === undefined) return;
    const { session } = each;
    const before = session.obstacle;
    session.receive(packet, performance.now());
    if (before === null) report(each); // the next packet would hide why the session went down
    lookAt(session.obstacle === before ? session.wakeAtMs : 0);
  });
  receiver.on("error", () => {
    receiver.close();
    receivers.delete(end);
  });
  return receiver;
}

let isStopping = false;
let timer: NodeJS.Timeout | undefined;
let lookAtMs = Infinity;
/** Schedules `look`. It runs after queued packets are read, which prove the router alive if this thread has stalled. */
function lookAt(atMs: number): void {
  if (atMs >= lookAtMs || isStopping) return;
  lookAtMs = atMs;
  clearTimeout(timer);
  timer = setTimeout(() => setImmediate(look), Math.max(1, atMs - performance.now()));
}

let beats = 0;
let beatAtMs = performance.now();
function look(): void {
  const nowMs = performance.now();
  const now = Atomics.load(heartbeat, 0);
  if (now !== beats) {
    beats = now;
    beatAtMs = nowMs;
  }
  let wakeAtMs = nowMs + LOOK_MS;
  for (const each of neighbours.values()) {
    const { session } = each;
    if (nowMs - beatAtMs > LOOP_SILENT_MS) session.suspend(nowMs);
    else session.resume();
    session.tick(nowMs);
    report(each);
    wakeAtMs = Math.min(wakeAtMs, session.wakeAtMs);
  }
  lookAtMs = Infinity;
  lookAt(wakeAtMs);
}

raisePriority();
const reopening = setInterval(open, REOPEN_MS);

main.on("message", (command: BfdCommand) => {
  isStopping ||= command === STOP;
  setNeighbours(command === STOP ? [] : command);
  lookAt(0);
  if (!isStopping) return;
  clearTimeout(timer);
  clearInterval(reopening);
  setImmediate(() => main.close());
});
