/** A site for the rows of the pages on moving: three backends with a web server, and two MUXes on other servers. */
import type { Port } from "../../../lib/core/brands.js";
import type { TcpApplication, TcpHandle } from "../../../sandbox/endpoints/endpoint.js";
import { IdentityServer, line, parseAnswer } from "../../../sandbox/endpoints/identity-server.js";
import { Call } from "../call.js";
import { type EverydaySite, everydaySite } from "../everyday-site.js";
import { destination } from "../whole-site.js";

export const VIP = "10.0.0.70";
/** The backends of host-1 to host-3. */
export const DIPS = ["10.0.0.11", "10.0.0.12", "10.0.0.13"] as const;
export const [ONE, TWO, THREE] = DIPS;
/** Begins the command that creates the Vip and the pool "web". Both are deleted after each row. */
export const EXPOSE = `expose web --address ${VIP} --port 80`;

/** Shows a row by traffic, with its own commands and fields; or names a test of the gate that needs real programs. */
export type Proof = ((move: Move) => Promise<void>) | { readonly file: string; readonly title: string };
/** The proofs of each row, by the text of its first cell. */
export type Rows = Readonly<Record<string, readonly Proof[]>>;

/** A connection that stays open. */
class Session implements TcpApplication {
  /** Backend of each answer. */
  readonly answers: string[] = [];
  /** Null: it is open. */
  end: string | null = null;
  readonly connection: TcpHandle;

  constructor({ site }: EverydaySite) {
    const { address, port } = destination(VIP, 80);
    this.connection = site.clients[0]!.connect(address, port, this, site.nowMs);
  }

  connected(connection: TcpHandle): void {
    connection.send(line("hello"));
  }

  ask(): void {
    this.connection.send(line("again"));
  }

  received(_: TcpHandle, payload: Uint8Array): void {
    this.answers.push(backendIn(new TextDecoder().decode(payload)) ?? "");
  }

  ended(_: TcpHandle, how: string): void {
    this.end = how;
  }
}

const backendIn = (text: string): string | undefined => parseAnswer(text.trim())?.by;

export type Move = Awaited<ReturnType<typeof startMove>>;

export async function startMove(name: string) {
  const made = await everydaySite(name, { hosts: DIPS.map((dip) => [dip]), managers: 1 });
  const { site, ok } = made;
  const backendOf = (dip: string) => site.backend(DIPS.findIndex((one) => one === dip) + 1);
  /** Backends whose pages at port 8008 have the status 503. */
  const sick = new Set<string>();
  for (const dip of DIPS)
    backendOf(dip).listen(8_008 as Port, {
      received: (connection) => connection.send(line(`HTTP/1.1 ${sick.has(dip) ? 503 : 200} X\r\n\r`)),
      peerClosed: (connection) => connection.close(),
      ended: () => undefined,
    });
  const stopService = (dip: string): void => backendOf(dip).unlisten(80 as Port);

  /** Opens connections from the clients in turn, and returns for each its backend, "refused" or "nothing". */
  async function results({ count = 24, port = 80, clients = site.clients, waitMs = 200 } = {}): Promise<
    readonly string[]
  > {
    const to = destination(VIP, port);
    const calls = Array.from({ length: count }, (_, n) => new Call(site, clients[n % clients.length]!, to));
    await site.advance(waitMs);
    return calls.map(({ text, end }) => backendIn(text) ?? (end === null ? "nothing" : "refused"));
  }

  return {
    ...made,
    sick,
    backendOf,
    stopService,
    results,
    /** The different ones of `results`, in order. */
    reached: async (how?: Parameters<typeof results>[0]) => [...new Set(await results(how))].sort(),
    /** The backend's share of 300 connections. */
    shareOf: async (dip: string) => (await results({ count: 300 })).filter((one) => one === dip).length / 300,
    /** Waits until the health checks of `expose` have seen a change. */
    checked: () => site.advance(3_500),
    /** Applies a document. `spec` is YAML. */
    async apply(kind: string, spec: string): Promise<void> {
      const text = `apiVersion: ananta/v1\nkind: ${kind}\nmetadata: { name: web }\nspec: { ${spec} }\n`;
      await ok("apply -f web.yaml", { files: { "web.yaml": text } });
    },
    /** Adds a line to the spec of an object, as in "pool web". It replaces a line of the same field. */
    async edit(object: string, field: string): Promise<void> {
      const former = new RegExp(`^  ${field.split(":")[0]}:.*\n`, "m");
      await ok(`edit ${object}`, { edit: (text) => text.replace(former, "").replace(/^spec:\n/m, `$&  ${field}\n`) });
    },
    async session(): Promise<Session> {
      const session = new Session(made);
      await site.world.runUntil(() => session.answers.length > 0, 1_000, "an answer");
      return session;
    },
    async reset(): Promise<void> {
      await site.delete({ kind: "Vip", name: "web" });
      await site.delete({ kind: "BackendPool", name: "web" });
      sick.clear();
      DIPS.forEach(stopService);
      for (const dip of DIPS) backendOf(dip).listen(80 as Port, new IdentityServer());
    },
  };
}
