/**
 * `database-clients postgresql|redis|mysql VIP,... [SERVER,...]` writes to a database all the time. For each line on
 * stdin it prints one line of JSON, with the answers since the last one.
 *
 * Each VIP has two writers. One opens a connection for each write. The other keeps its connection, also if a replica
 * refuses the write, and waits for an answer without a limit: only a reset or a close makes it connect again. Each
 * server has a writer of the second kind, and is asked for its role as a health check does.
 */
import { connect } from "node:net";
import { createInterface } from "node:readline";

export type Protocol = "postgresql" | "redis" | "mysql";

export interface Write {
  /** Address that the client has connected to. */
  readonly via: string;
  readonly connection: "kept" | "new";
  /** Address of the server that has answered. */
  readonly server: string;
  /** True: the server is a replica. */
  readonly isRefused: boolean;
  readonly sentMs: number;
  readonly answeredMs: number;
}

/** A server without an answer is not the primary. */
export interface Role {
  readonly server: string;
  readonly isPrimary: boolean;
  readonly sentMs: number;
  readonly answeredMs: number;
}

export interface Answers {
  readonly writes: Write[];
  readonly roles: Role[];
}

/** Pauses in ms after a write on a kept connection, between new connections, and after a question for the role. */
const PAUSE_MS = { kept: 25, new: 100, role: 100 };
/** Time limit in ms for the first answer on a connection, and its idle time before TCP keepalives. */
const PATIENCE_MS = 1_000;

/** A request, and a pattern that matches its complete answer. */
type Exchange = readonly [request: string, answer: RegExp];

interface Dialect {
  readonly port: number;
  /** Its answer has the server's address as the first group. */
  readonly greeting: Exchange;
  readonly write: (via: string) => Exchange;
  /** Match the answers to a write of a primary and of a replica. */
  readonly written: RegExp;
  readonly refused: RegExp;
  /** Absent: every server takes writes. */
  readonly role?: { readonly port: number; readonly exchange: Exchange; readonly primary: RegExp };
}

/** Returns a short message of PostgreSQL's protocol: its type, its length in four bytes, and its content. */
const message = (type: string, content: string): string =>
  `${type}\0\0\0${String.fromCharCode(content.length + 4)}${content}`;
const STARTUP = message("", "\0\u0003\0\0user\0postgres\0\0");

/** Returns a short packet of MySQL's protocol: its length in three bytes, its number, and its content. */
const packet = (number: number, content: string): string =>
  `${String.fromCharCode(content.length, 0, 0, number)}${content}`;
/** The login of protocol 4.1 for a user without a password, which does not depend on the server's greeting. */
const LOGIN = packet(1, `\u0001\u0082\0\0\0\0\0\u0001\b${"\0".repeat(23)}app\0\0`);
const query = (text: string): string => packet(0, `\u0003${text}`);

const DIALECTS: Readonly<Record<Protocol, Dialect>> = {
  postgresql: {
    port: 5432,
    greeting: [STARTUP + message("Q", "select inet_server_addr()\0"), /(10\.0\.0\.\d+)C.*Z.{4}I$/s],
    write: () => [message("Q", "insert into writes values (now())\0"), /Z.{4}I$/s],
    written: /INSERT 0 1/,
    refused: /C25006/, // read_only_sql_transaction
    role: { port: 8008, exchange: ["GET /primary HTTP/1.0\r\n\r\n", /\}$/], primary: /^HTTP\S+ 200/ },
  },
  redis: {
    port: 6379,
    greeting: ["CLIENT INFO\r\n", /laddr=([\d.]+).*\n\r\n$/],
    // The identifier of an entry of a stream is the time at which the server got it.
    write: (via) => [`XADD ${via} * n 1\r\n`, /^(-.*|\$\d+\r\n.*)\r\n$/],
    written: /^\$/,
    refused: /^-READONLY/,
    role: { port: 6379, exchange: ["ROLE\r\n", /master|slave/], primary: /master/ },
  },
  mysql: {
    port: 3306,
    greeting: [LOGIN + query("select @@report_host"), /(10\.0\.0\.\d+).{4}\u00fe.{4}$/s],
    write: () => [query("insert into lab.writes values ()"), /^.{11}/s],
    written: /^.{4}\0/s,
    refused: /^.{4}\u00ff\u000a\u0005/s, // ER_OPTION_PREVENTS_STATEMENT, as for read_only
  },
};

const [protocol = "", vips = "", servers = ""] = process.argv.slice(2);
const dialect = DIALECTS[protocol as Protocol];
let answers: Answers = { writes: [], roles: [] };

const pause = (ms: number): Promise<void> => new Promise((wake) => void setTimeout(wake, ms));

/** Sends a request, and resolves with the match of its answer. Rejects when the connection ends. */
type Ask = (exchange: Exchange) => Promise<RegExpExecArray>;

/** Runs `use` on a new connection. A connection that fails is no result, and ends it silently. */
async function withConnection(host: string, port: number, use: (ask: Ask) => Promise<void>): Promise<void> {
  const socket = connect({ host, port, noDelay: true, keepAlive: true, keepAliveInitialDelay: PATIENCE_MS });
  const limit = setTimeout(() => socket.destroy(), PATIENCE_MS);
  const chunks = socket.setEncoding("latin1")[Symbol.asyncIterator]() as AsyncIterator<string>;
  socket.on("error", () => undefined); // `chunks` reports it
  const ask: Ask = async ([request, answer]) => {
    socket.write(request, "latin1");
    for (let text = ""; ;) {
      const chunk = await chunks.next();
      if (chunk.done === true) throw new Error("closed");
      text += chunk.value;
      const found = answer.exec(text);
      if (found === null) continue;
      clearTimeout(limit);
      return found;
    }
  };
  await use(ask).catch(() => undefined);
  clearTimeout(limit);
  socket.destroy();
}

const write = (via: string, connection: Write["connection"]): Promise<void> =>
  withConnection(via, dialect.port, async (ask) => {
    const [, server = ""] = await ask(dialect.greeting);
    do {
      const sentMs = Date.now();
      const { input } = await ask(dialect.write(via));
      const isRefused = dialect.refused.test(input);
      if (isRefused || dialect.written.test(input))
        answers.writes.push({ via, connection, server, isRefused, sentMs, answeredMs: Date.now() });
      await pause(PAUSE_MS.kept);
    } while (connection === "kept");
  });

async function keepWriting(via: string): Promise<never> {
  for (;;) {
    await write(via, "kept");
    await pause(PAUSE_MS.kept);
  }
}

async function watchRole(server: string, { port, exchange, primary }: NonNullable<Dialect["role"]>): Promise<never> {
  for (;;) {
    const sentMs = Date.now();
    let isPrimary = false;
    await withConnection(server, port, async (ask) => {
      isPrimary = primary.test((await ask(exchange)).input);
    });
    answers.roles.push({ server, isPrimary, sentMs, answeredMs: Date.now() });
    await pause(PAUSE_MS.role);
  }
}

for (const vip of vips.split(",")) {
  void keepWriting(vip);
  setInterval(() => void write(vip, "new"), PAUSE_MS.new);
}
for (const server of servers.split(",").filter(Boolean)) {
  void keepWriting(server);
  if (dialect.role !== undefined) void watchRole(server, dialect.role);
}

createInterface({ input: process.stdin }).on("line", () => {
  process.stdout.write(`${JSON.stringify(answers)}\n`);
  answers = { writes: [], roles: [] };
});
