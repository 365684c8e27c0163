/** The checks `mysql` and `redis` against real servers on loopback. MYSQLD may name MySQL in place of MariaDB. */
import { type ChildProcess, execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { EXCHANGES } from "../../agent/health/exchanges.js";
import type { Login } from "../../agent/health/logins.js";
import type { HealthCheckItem } from "../../lib/dataplane/host-items.js";
import { healthCheckItem } from "../agent/health/check-kit.js";
import { freePortBlock } from "../bench/measure/ports.js";
import { until } from "../kit/until.js";
import { isRoot, needsRoot } from "./namespace.js";

const MYSQL = process.env["MYSQLD"];
const PASSWORD = "pass wörd\\'";
const has = (program: string): boolean => spawnSync("sh", ["-c", `command -v ${program}`]).status === 0;

let folder = "";
let port = 0;
let server: ChildProcess;

async function start(command: () => readonly [string, ...string[]], protocol: "mysql" | "redis"): Promise<void> {
  folder = mkdtempSync(join(tmpdir(), "ananta-database-"));
  port = await freePortBlock(1, 23_306);
  const [program, ...words] = command();
  server = spawn(program, words, { stdio: "ignore" });
  await until("the server to answer", async () => !(await check({ protocol })).includes("ECONNREFUSED"));
}

async function stop(): Promise<void> {
  server.kill("SIGKILL");
  await once(server, "exit");
  rmSync(folder, { recursive: true });
}

/** Judges the answer after each of its bytes. MySQL counts no errors of 127.0.0.1, so the source is another one. */
async function check(fields: Partial<HealthCheckItem>, login?: Login, localAddress = "127.0.0.2"): Promise<string> {
  const item = healthCheckItem(fields);
  const exchange = EXCHANGES[item.protocol as keyof typeof EXCHANGES](item, "127.0.0.1", 0, login);
  const socket = connect({ host: "127.0.0.1", port, localAddress });
  const received: number[] = [];
  let result: string | null = null;
  socket.write(exchange.request);
  socket.on("error", ({ message }) => (result ??= message));
  socket.on("data", (bytes: Buffer) => {
    for (const byte of bytes) {
      if (result !== null) return;
      received.push(byte);
      const outcome = exchange.judge(Uint8Array.from(received));
      const reply = exchange.takeReply?.();
      if (reply?.length) socket.write(reply);
      if (outcome === null) continue;
      result = outcome.ok ? "up" : outcome.reason;
      socket.end();
    }
  });
  await new Promise((closed) => socket.once("close", closed));
  return result ?? "closed";
}

describe.skipIf(!isRoot || !has(MYSQL ?? "mariadbd"))(`a mysql check (${needsRoot}, and MariaDB)`, () => {
  const mysql = { protocol: "mysql" } as const;
  const app = { user: "app", password: PASSWORD };
  beforeAll(() =>
    start(() => {
      const common = ["--no-defaults", "--user=root", `--datadir=${folder}/data`];
      if (MYSQL === undefined) execFileSync("mariadb-install-db", [...common, "--skip-test-db", "--force"]);
      else execFileSync(MYSQL, [...common, "--initialize-insecure"], { stdio: "ignore" });
      const users = [`app IDENTIFIED BY '${PASSWORD.replace(/[\\']/g, "\\$&")}'`, "open"];
      const sql = ["SET NAMES utf8mb4", ...users.map((user) => `CREATE USER ${user}`)];
      writeFileSync(join(folder, "users.sql"), sql.map((line) => `${line};\n`).join(""));
      // The server counts errors only for an address whose name it has looked up with a final answer.
      writeFileSync(join(folder, "nsswitch.conf"), "passwd: files\nhosts: files\n");
      const own = [`--port=${port}`, "--bind-address=127.0.0.1", `--socket=${folder}/socket`, "--loose-mysqlx=0"];
      const words = [MYSQL ?? "mariadbd", ...common, ...own, `--init-file=${folder}/users.sql`];
      const script = `mount --bind ${folder}/nsswitch.conf /etc/nsswitch.conf && exec "$@"`;
      return ["unshare", "-m", "sh", "-c", script, "sh", ...words];
    }, "mysql"),
  );
  afterAll(stop);

  it.each<[string, Login | undefined, string]>([
    ["no login", undefined, "up"],
    ["a password", app, "up"],
    ["the same password again", app, "up"],
    ["a user without one", { user: "open", password: "" }, "up"],
    ["a wrong password", { ...app, password: "wrong" }, "MySQL error 1045: access denied"],
  ])("with %s", async (_, login, result) => expect(await check(mysql, login)).toBe(result));

  it.each<[string, Login | undefined]>([
    ["no login", undefined],
    ["a wrong password", { ...app, password: "wrong" }],
    ["an unknown user", { ...app, user: "nobody" }],
  ])("leaves its address unblocked after 1,000 checks with %s", async (_, login) => {
    for (let count = 0; count < 1_000; count++) await check(mysql, login);
    expect(await check(mysql, app)).toBe("up");
  });

  it("names the remedy for an address that TCP checks have blocked", async () => {
    for (let count = 0; count < 110; count++) await check({ protocol: "tcp" }, undefined, "127.0.0.3");
    expect(await check(mysql, app, "127.0.0.3")).toBe("MySQL error 1129: it blocks this address; run FLUSH HOSTS");
    expect(await check(mysql, undefined, "127.0.0.3")).toBe("up");
  });

  it("fails as a redis check", async () => {
    expect(await check({ protocol: "redis" }, undefined, "127.0.0.4")).toBe("the answer is not that of Redis");
  });
});

describe.skipIf(!has("redis-server"))("a redis check (needs Redis)", () => {
  const main = { user: undefined, password: PASSWORD };
  beforeAll(() =>
    start(() => {
      const user = ["--user", "monitor", "on", ">other", "+ping"];
      return ["redis-server", "--port", `${port}`, "--bind", "127.0.0.1", "--requirepass", PASSWORD, ...user];
    }, "redis"),
  );
  afterAll(stop);

  it.each<[string, string | undefined, Login | undefined, string]>([
    ["a password", undefined, main, "up"],
    ["a user", undefined, { user: "monitor", password: "other" }, "up"],
    ["its role", "role:master", main, "up"],
    ["another role", "role:slave", main, 'the answer lacks "role:slave"'],
    ["no password", undefined, undefined, "Redis answers NOAUTH"],
    ["a wrong password", undefined, { ...main, password: "wrong" }, "Redis answers WRONGPASS to AUTH"],
    ["a user who may not ask", "role:master", { user: "monitor", password: "other" }, "Redis answers NOPERM"],
  ])("with %s", async (_, expectText, login, result) => {
    expect(await check({ protocol: "redis", ...(expectText && { expectText }) }, login)).toBe(result);
  });
});
