/** Packets on the cables of the site, as tcpdump sees them. */
import { readFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { Program } from "../site/commands.js";
import type { End } from "../site/network.js";

export interface Capture extends End {
  /** Filter and options of tcpdump. */
  readonly filter: string;
}

/**
 * Short captures leave room for many packets in the kernel's buffer (size in KiB), where they wait until tcpdump gets a
 * processor.
 */
const TCPDUMP = "tcpdump -lnnS -Z root --immediate-mode -s 200 -B 16384";

/** Resolves when tcpdump captures. */
export async function startTcpdump({ server, nic, filter }: Capture): Promise<Program> {
  const dump = new Program(server, `${TCPDUMP} -i ${nic} ${filter}`);
  await until("tcpdump to start", () => dump.output.includes("listening on"));
  return dump;
}

/**
 * Returns the whole output. At a signal tcpdump would leave packets in its buffer. Each packet wakes it, so the buffer
 * is empty when it sleeps, unless it waits for us to read.
 */
export async function stopTcpdump(dump: Program): Promise<string> {
  let lengthAsleep = -1;
  await until("tcpdump to read all packets", () => {
    if (dump.hasEnded) return true;
    const before = lengthAsleep;
    lengthAsleep = readFileSync(`/proc/${dump.pid}/stat`, "latin1").includes(") S ") ? dump.output.length : -1;
    return lengthAsleep >= 0 && lengthAsleep === before;
  });
  return dump.stop();
}

/** Gets the running programs. It must wait for packets that are still on their way when its commands have ended. */
export type Action = (dumps: readonly Program[]) => Promise<unknown>;

/** Runs tcpdump at each place while `action` runs, and returns the outputs. */
export async function whileCapturing(captures: readonly Capture[], action: Action): Promise<readonly string[]> {
  const dumps = await Promise.all(captures.map(startTcpdump));
  await action(dumps);
  return Promise.all(dumps.map(stopTcpdump));
}

/** Returns the lines of tcpdump's output that are packets. */
export const packetsIn = (output: string): readonly string[] =>
  output.split("\n").filter((line) => /^\d\d:\d\d:\d\d/.test(line));

/** Returns the packets that tcpdump prints at each place while `action` runs. */
export const captured = async (captures: readonly Capture[], action: Action): Promise<readonly (readonly string[])[]> =>
  (await whileCapturing(captures, action)).map(packetsIn);
