/** Connections of the client that stay open during a check. */
import { resolve } from "node:path";
import type { Measured } from "../programs/new-connections.js";
import { on, Program, until } from "../site/commands.js";

const program = (name: string): string => `node ${resolve("dist", "test", "lab", "programs", `${name}.js`)}`;

/** Writes a line to the program, and resolves with its answer. */
async function ask(running: Program, seconds: number, question = ""): Promise<unknown> {
  const before = running.output.length;
  running.write(`${question}\n`);
  const line = await until("an answer of the client's connections", seconds, () => {
    const text = running.output.slice(before);
    return text.endsWith("\n") ? text : null;
  });
  return JSON.parse(line) as unknown;
}

/** Connections that request the name of their machine. */
export class Callers {
  readonly #program: Program;

  constructor(address: string, port: number, count: number) {
    this.#program = new Program("client", `${program("callers")} ${address} ${port} ${count}`);
  }

  /** Returns the name of the machine that answers on each connection; null for a closed one. */
  names = (): Promise<readonly (string | null)[]> => ask(this.#program, 20) as Promise<readonly (string | null)[]>;

  stop = (): Promise<string> => this.#program.stop();
}

/** Time in s for the start of a program and for its answer, on a busy machine. */
const ANSWER_SECONDS = 20;

/** Short connections that show when addresses begin to serve. They request the beginning of the file `path`. */
export class NewConnections {
  readonly #program: Program;

  constructor(client: string, path: string) {
    this.#program = new Program(client, `${program("new-connections")} ${path}`);
  }

  /** Returns the time in ms from now until all addresses served every connection. Throws after `seconds`. */
  async untilWorking(addresses: readonly string[], seconds: number): Promise<number> {
    const question = JSON.stringify({ addresses, seconds });
    const measured = (await ask(this.#program, seconds + ANSWER_SECONDS, question)) as readonly Measured[];
    const failures = measured.flatMap(({ address, workingMs, failure }) =>
      workingMs === null ? [`${address}: ${failure}`] : [],
    );
    if (failures.length > 0)
      throw new Error([`new connections do not work after ${seconds} s`, ...failures].join("\n"));
    return Math.max(0, ...measured.map(({ workingMs }) => workingMs ?? 0));
  }
}

/** Makes the receive buffers of a client small, because data that waits there would count as progress of a download. */
export const useSmallWindows = (client: string): Promise<string> =>
  on(client, "sysctl -qw net.ipv4.tcp_rmem='4096 16384 32768'");

/** Slow downloads whose data is compared with the file. */
export class Downloads {
  readonly #program: Program;
  readonly count: number;

  constructor(options: {
    /** Default: "client". */
    readonly client?: string;
    readonly addresses: readonly string[];
    readonly path: string;
    readonly file: string;
    readonly count: number;
  }) {
    const { client = "client", addresses, path, file, count } = options;
    this.count = count;
    this.#program = new Program(client, `${program("downloads")} ${addresses.join()} 80 ${path} ${count} ${file}`, {
      stays: true,
    });
  }

  progress = (): Promise<{ readonly open: number; readonly moved: number }> =>
    ask(this.#program, 10) as Promise<{ readonly open: number; readonly moved: number }>;

  /** Returns the number of downloads that get new data within some seconds from now. */
  async alive(seconds = 15): Promise<number> {
    await this.progress();
    let moved = 0;
    // Each answer counts downloads with new data since the previous one. Some get data only now and then, so the
    // highest count is the result.
    for (const endMs = performance.now() + seconds * 1_000; moved < this.count && performance.now() < endMs;) {
      await new Promise((wake) => setTimeout(wake, 1_000));
      moved = Math.max(moved, (await this.progress()).moved);
    }
    return moved;
  }

  stop = (): Promise<string> => this.#program.stop();
}
