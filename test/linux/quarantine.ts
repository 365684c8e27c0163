/** Observes the effects of interfaces that have no programs yet (`agent/io/quarantine.ts`). */
import { execFileSync } from "node:child_process";
import { expect } from "vitest";
import { QUARANTINE_TABLE } from "../../agent/io/quarantine.js";
import { eventually } from "../kit/until.js";
import type { Network } from "./namespace.js";

const output = (program: string, ...words: readonly string[]): string =>
  execFileSync(program, words, { encoding: "utf8", stdio: "pipe" });

/** Waits until the table has rules for the successors of this interface. `nft` prints its index as its name. */
export const untilQuarantined = (name: string): Promise<void> =>
  eventually(() => {
    const rules = output("nft", "list", "table", "inet", QUARANTINE_TABLE);
    expect(rules).toMatch(new RegExp(`iif != \\{[^}]*"${name}"`));
  });

export const resetsSentBy = (network: Network): number =>
  network.run(() => Number(/TcpOutRsts +(\d+)/.exec(output("nstat", "-asz", "TcpOutRsts"))![1]));
