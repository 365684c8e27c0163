/**
 * One table of nftables in the family `inet`. The program `nft` writes it, each time in one transaction. It stays when
 * this process ends.
 *
 * (N1) Chains are emptied and filled again, never made anew, and rules have only anonymous sets. Otherwise a packet
 *      that passes during the transaction could meet neither the old rules nor the new ones.
 * (N2) Each chain ends with a digest of all rules. One netlink request then shows whether the table is as wanted, also
 *      to the next process.
 */
import { type ChildProcess, execFile, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { joined } from "../../../lib/core/bytes.js";
import { attribute, NLM_F_DUMP } from "../../../lib/linux/network/netlink-messages.js";
import { askNetfilter, netfilterHeader } from "./netfilter-socket.js";

const NFT_MSG_GETTABLE = 0xa01;
const NFT_MSG_GETRULE = 0xa07;
const NFPROTO_INET = 1;
/** Type of the attribute with the table's name, in both requests. */
const NFTA_TABLE = 1;
const WRITE_MS_MAX = 10_000;

export interface Chain {
  readonly name: string;
  /** For example "type filter hook forward priority 0"; absent: other chains jump to it. */
  readonly hook?: string;
  readonly rules: readonly string[];
}

export class NftTable {
  readonly #name: string;
  #writer: ChildProcess | null = null;

  constructor(name: string) {
    this.#name = name;
  }

  get isWriting(): boolean {
    return this.#writer !== null;
  }

  /** True if the kernel's table has exactly these chains. For `chains` null: true if the table does not exist. */
  has(chains: readonly Chain[] | null): boolean {
    if (chains === null) return ask(NFT_MSG_GETTABLE, 0, this.#name).length === 0;
    const digest = digestOf(chains);
    const rules = ask(NFT_MSG_GETRULE, NLM_F_DUMP, this.#name);
    return rules.filter((rule) => rule.includes(digest)).length === chains.length; // (N2)
  }

  /**
   * Replaces the rules; null: deletes the table. The chains must have the same names and hooks each time. `done` gets
   * the reason of a failure, or null.
   */
  write(chains: readonly Chain[] | null, done: (failure: string | null) => void): void {
    const lines = chains === null ? deletion(this.#name) : replacement(this.#name, chains);
    const writer = execFile("nft", argumentsOf(lines), { timeout: WRITE_MS_MAX }, (error, _output, messages) => {
      if (this.#writer !== writer) return;
      this.#writer = null;
      done(error === null ? null : failureOf(error.code, messages));
    });
    this.#writer = writer;
  }

  /** Kills a running `nft`, which may or may not have committed. The write's `done` is not called. */
  stop(): void {
    this.#writer?.kill();
    this.#writer = null;
  }
}

/** Deletes the table. Returns false if there was none, and throws if it remains. */
export function removeTable(name: string): boolean {
  if (new NftTable(name).has(null)) return false;
  const { status, error, stderr } = spawnSync("nft", argumentsOf(deletion(name)), { encoding: "utf8" });
  if (status === 0) return true;
  const { code } = (error ?? {}) as NodeJS.ErrnoException;
  throw new Error(`the nftables table ${name} remains: ${failureOf(code, stderr)}`);
}

function ask(type: number, flags: number, table: string): readonly Buffer[] {
  const body = joined([netfilterHeader(NFPROTO_INET), attribute(NFTA_TABLE, Buffer.from(`${table}\0`))]);
  return askNetfilter({ type, flags, body }).map((view) => Buffer.from(view.buffer, view.byteOffset, view.byteLength));
}

const digestOf = (chains: readonly Chain[]): string =>
  createHash("sha256").update(JSON.stringify(chains)).digest("hex").slice(0, 32);

const deletion = (table: string): readonly string[] => [`add table inet ${table}`, `delete table inet ${table}`];

function replacement(table: string, chains: readonly Chain[]): readonly string[] {
  const last = `continue comment "${digestOf(chains)}"`;
  return [
    `add table inet ${table}`,
    ...chains.map(({ name, hook }) => `add chain inet ${table} ${name}${hook === undefined ? "" : ` { ${hook}; }`}`),
    `flush table inet ${table}`, // (N1)
    ...chains.flatMap(({ name, rules }) => [...rules, last].map((rule) => `add rule inet ${table} ${name} ${rule}`)),
  ];
}

/** Passes the script as arguments: Node gives a child a socket as stdin, which some versions of `nft` refuse. */
const argumentsOf = (lines: readonly string[]): string[] => lines.map((line) => `${line}\n`);

function failureOf(code: unknown, messages: string): string {
  if (code === "ENOENT") return "the program nft is not in PATH; install the package nftables";
  return /Error: (.*)/.exec(messages)?.[1] ?? `nft has ended with ${typeof code === "string" ? code : "an error"}`;
}
