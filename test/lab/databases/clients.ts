/** The writers of `programs/database-clients.ts`, and their answers. */
import { appendFileSync } from "node:fs";
import type { Answers, Protocol } from "../programs/database-clients.js";
import { labProgram, Program } from "../site/commands.js";
import { logFile, untilOrFallen } from "../site/processes.js";
import { resumedMs } from "./answers.js";
import type { Server } from "./server.js";

export class Clients {
  readonly #program: Program;
  readonly #log: string;
  #answers: Answers = { writes: [], roles: [] };

  /** They end with the check. `watched`: servers that are also asked at their own addresses. */
  constructor(from: Server, protocol: Protocol, vips: readonly string[], watched: readonly Server[] = []) {
    const addresses = watched.map(({ address }) => address).join();
    this.#program = new Program(from.name, `${labProgram("database-clients")} ${protocol} ${vips.join()} ${addresses}`);
    this.#log = logFile(from.processOf("answers"));
  }

  /** Returns the answers since the last call of `forget`. */
  async answers(): Promise<Answers> {
    const { writes, roles } = (await this.#program.ask()) as Answers;
    appendFileSync(this.#log, [...writes, ...roles].map((answer) => `${JSON.stringify(answer)}\n`).join(""));
    this.#answers = { writes: [...this.#answers.writes, ...writes], roles: [...this.#answers.roles, ...roles] };
    return this.#answers;
  }

  /** Forgets the writes that `answers` has returned. The roles stay, because later writes are judged by them. */
  forget(): void {
    this.#answers = { ...this.#answers, writes: [] };
  }

  /** Waits until both writers of the VIP have written to the server after `sinceMs`, and returns that time. */
  untilWriting(vip: string, { name, address }: Server, sinceMs = Date.now()): Promise<number> {
    return untilOrFallen(`writes through ${vip} to ${name}`, async () =>
      resumedMs(await this.answers(), vip, address, sinceMs),
    );
  }
}
