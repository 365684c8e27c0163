/** Connections of the client that stay open during a check. */
import type { Measured } from "../programs/new-connections.js";
import { DEADLINE_SECONDS, labProgram, on, Program, sleep, until } from "../site/commands.js";
import { BACKENDS, VIP } from "../site/plan.js";
import { defer } from "./check.js";
import { randomFile } from "./tools.js";

/** Connections that request the name of their backend. */
export class Callers {
  readonly #program: Program;

  constructor(address: string, port: number, count: number) {
    this.#program = new Program("client", `${labProgram("callers")} ${address} ${port} ${count}`);
  }

  /** Returns the name of the backend that answers on each connection; null for a closed one. */
  names = (): Promise<readonly (string | null)[]> => this.#program.ask() as Promise<readonly (string | null)[]>;

  stop = (): Promise<string> => this.#program.stop();
}

/** Short connections that show when addresses begin to serve. They request the beginning of the file `path`. */
export class NewConnections {
  readonly #program: Program;

  constructor(client: string, path: string) {
    this.#program = new Program(client, `${labProgram("new-connections")} ${path}`);
  }

  /** Returns the time in ms from now until all addresses served every connection. Throws after `seconds`. */
  async untilWorking(addresses: readonly string[], seconds = DEADLINE_SECONDS - 10): Promise<number> {
    const question = JSON.stringify({ addresses, seconds });
    const measured = (await this.#program.ask(question)) as readonly Measured[];
    const failures = measured.flatMap(({ address, workingMs, failure }) =>
      workingMs === null ? [`${address}: ${failure}`] : [],
    );
    if (failures.length > 0)
      throw new Error([`new connections do not work after ${seconds} s`, ...failures].join("\n"));
    return Math.max(0, ...measured.map(({ workingMs }) => workingMs ?? 0));
  }

  stop = (): Promise<string> => this.#program.stop();
}

/** Makes the receive buffers of a client small, because data that waits there would count as progress of a download. */
export const useSmallWindows = (client: string): Promise<string> =>
  on(client, "sysctl -qw net.ipv4.tcp_rmem='4096 16384 32768'");

/** Opens downloads from the client to a VIP of all `BACKENDS`, until the end of the check. */
export async function startDownloads(count: number, address = VIP.ipv4): Promise<Downloads> {
  const file = await randomFile(BACKENDS, 200);
  const usual = (await on("client", "sysctl -n net.ipv4.tcp_rmem")).trim();
  defer(() => on("client", `sysctl -qw net.ipv4.tcp_rmem='${usual}'`));
  await useSmallWindows("client");
  const downloads = new Downloads({ addresses: [address], path: "/200M", file, count });
  const alive = await downloads.alive();
  if (alive < count) throw new Error(`only ${alive} of ${count} downloads began`);
  return downloads;
}

/** See `programs/downloads.ts`. */
interface Progress {
  readonly open: number;
  readonly moved: number;
  readonly paused: readonly string[];
}

/** Slow downloads whose data is compared with the file. */
export class Downloads {
  readonly #program: Program;
  readonly count: number;

  constructor(options: {
    /** Default: "client". */
    readonly client?: string;
    readonly addresses: readonly string[];
    /** Addresses of the client, used in turn like `addresses`. Default: Linux chooses. */
    readonly sources?: readonly string[];
    readonly path: string;
    readonly file: string;
    readonly count: number;
    /** True: they go on after the check that began them. */
    readonly stays?: boolean;
  }) {
    const { client = "client", addresses, sources = [], path, file, count, stays = false } = options;
    this.count = count;
    const words = `${addresses.join()} 80 ${path} ${count} ${file} ${sources.join()}`;
    this.#program = new Program(client, `${labProgram("downloads")} ${words}`, { stays });
  }

  progress = (): Promise<Progress> => this.#program.ask() as Promise<Progress>;

  /** Waits until no download pauses. Throws after `seconds`. */
  async untilFlowing(seconds: number): Promise<void> {
    await until("all downloads to go on", seconds, async () => {
      const { paused } = await this.progress();
      if (paused.length > 0) throw new Error(`${paused.length} get no data from ${[...new Set(paused)].join(", ")}`);
      return true;
    });
  }

  /** Returns the number of downloads that get new data from now on. It waits for all that are open. */
  async alive(seconds = DEADLINE_SECONDS): Promise<number> {
    let { open } = await this.progress();
    let moved = 0;
    // Each answer counts downloads with new data since the previous one. Some get data only now and then, so the
    // highest count is the result.
    for (const endMs = performance.now() + seconds * 1_000; moved < open && performance.now() < endMs;) {
      await sleep(1_000);
      const now = await this.progress();
      [open, moved] = [now.open, Math.max(moved, now.moved)];
    }
    return Math.min(open, moved);
  }

  stop = (): Promise<string> => this.#program.stop();
}
