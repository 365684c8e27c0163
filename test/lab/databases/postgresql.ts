/** Debian's PostgreSQL under Patroni. The witness runs etcd, so that Patroni also fails over with two servers. */
import { existsSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { defer } from "../checks/check.js";
import { on } from "../site/commands.js";
import { logFile, untilOrFallen } from "../site/processes.js";
import type { Database } from "./database.js";
import type { Server } from "./server.js";
import { CLIENT, WITNESS } from "./site.js";

const VERSIONS = "/usr/lib/postgresql";
const ETCD = `${WITNESS.address}:2379`;
/** Time in ms after which a replica that does not stream gets a new copy of the data. */
const REINIT_MS = 12_000;

/** Returns the folder with the programs of the newest version, or null. */
export function postgresqlPrograms(): string | null {
  const versions = existsSync(VERSIONS) ? readdirSync(VERSIONS).sort((a, b) => Number(b) - Number(a)) : [];
  return versions.map((version) => `${VERSIONS}/${version}/bin`).find((bin) => existsSync(`${bin}/initdb`)) ?? null;
}

const patroniSettings = ({ name, address }: Server): object => ({
  scope: "lab",
  name,
  etcd3: { hosts: ETCD },
  restapi: { listen: `${address}:8008`, connect_address: `${address}:8008` },
  watchdog: { mode: "off" },
  bootstrap: {
    initdb: ["data-checksums", "no-sync", { "wal-segsize": "1" }, { locale: "C" }],
    dcs: {
      // A lost primary is replaced after 5 s instead of 30, and a crashed one at once.
      ttl: 5,
      loop_wait: 1,
      retry_timeout: 2,
      master_start_timeout: 0,
      postgresql: { use_pg_rewind: true, remove_data_directory_on_rewind_failure: true },
    },
  },
  postgresql: {
    listen: `${address}:5432`,
    connect_address: `${address}:5432`,
    bin_dir: postgresqlPrograms(),
    data_dir: "/srv/postgresql",
    pgpass: "/srv/pgpass",
    authentication: { superuser: { username: "postgres" }, replication: { username: "replicator" } },
    basebackup: [{ checkpoint: "fast" }, "no-sync"],
    pg_hba: ["host all all 10.0.0.0/24 trust", "host replication all 10.0.0.0/24 trust"],
    parameters: {
      fsync: "off",
      shared_buffers: "16MB",
      unix_socket_directories: "/srv",
      wal_sender_timeout: "2s", // a primary that is cut off cannot shut down before
      wal_retrieve_retry_interval: "200ms",
      log_line_prefix: "%m %h ",
      log_min_messages: "log", // without an error for each write to a replica
    },
  },
});

const psql = (address: string, statement: string): Promise<string> =>
  on(CLIENT.name, `${postgresqlPrograms()}/psql -XAt -h ${address} -U postgres -c '${statement}'`);

const patroni = ({ address }: Server, path: string, options = ""): Promise<string> =>
  on(CLIENT.name, `curl -sS --fail-with-body --noproxy '*' ${options} http://${address}:8008/${path}`);

async function notStreaming(primary: Server, replicas: readonly Server[]): Promise<readonly Server[]> {
  const states = await psql(primary.address, "select application_name, state from pg_stat_replication");
  return replicas.filter(({ name }) => !states.includes(`${name}|streaming`));
}

function startPatroni(server: Server): void {
  server.write("patroni.yaml", JSON.stringify(patroniSettings(server)));
  server.start("patroni", "setpriv --reuid postgres --regid postgres --init-groups --reset-env patroni patroni.yaml");
}

async function removePatroni(server: Server): Promise<void> {
  await server.stop("patroni");
  rmSync(server.pathOf("postgresql"), { recursive: true, force: true });
}

export const POSTGRESQL: Database = {
  title: "PostgreSQL",
  protocol: "postgresql",
  port: 5432,
  haproxyCheck: "option httpchk GET /primary\nhttp-check expect status 200\ndefault-server port 8008",

  async start(servers) {
    const [first, ...others] = servers;
    const urls = `--listen-client-urls http://${ETCD} --advertise-client-urls http://${ETCD}`;
    WITNESS.start("etcd", `etcd --data-dir /run/etcd ${urls}`);
    defer(() => WITNESS.stop("etcd", "SIGKILL"));
    await untilOrFallen("etcd", () => on(CLIENT.name, `curl -sSf --noproxy '*' http://${ETCD}/health`));
    defer(() => Promise.all(servers.map(removePatroni)));
    startPatroni(first!); // a site has servers
    await untilOrFallen("the first primary", () => patroni(first!, "primary"));
    await psql(first!.address, "create table writes (at timestamptz)");
    for (const server of others) startPatroni(server);
  },

  async switchOver(primary, successor) {
    await patroni(primary, "switchover", `-d '${JSON.stringify({ leader: primary.name, candidate: successor.name })}'`);
  },

  async kill(server) {
    await server.run("pid=$(head -n 1 postgresql/postmaster.pid); kill -KILL $pid $(ps -o pid= --ppid $pid) || true");
  },

  failOver: () => Promise.resolve(),

  /** Patroni now and then overlooks that a replica has diverged. An operator then runs `patronictl reinit`. */
  async rejoin(former, primary, others) {
    let dueMs = performance.now() + REINIT_MS;
    await untilOrFallen(`the replicas of ${primary.name}`, async () => {
      const stuck = await notStreaming(primary, [former, ...others]);
      if (performance.now() < dueMs) return stuck.length === 0;
      dueMs = performance.now() + REINIT_MS;
      for (const replica of stuck) await patroni(replica, "reinitialize", `-d '{"force": true}'`);
      return false;
    });
  },

  async isWhole(primary, replicas) {
    if ((await notStreaming(primary, replicas)).length > 0) return false;
    await Promise.all(replicas.map((replica) => patroni(replica, "replica")));
    const { members } = JSON.parse(await patroni(primary, "cluster")) as { members: readonly { state: string }[] };
    return members.filter(({ state }) => /running|streaming/.test(state)).length > replicas.length;
  },
};

/** Returns the address that the primary logs for a client that connects to `address`. */
export async function loggedAddress(primary: Server, address: string): Promise<string> {
  const words = `a client of ${address} at ${Date.now()}`;
  await psql(address, `do $$ begin raise log $text$${words}$text$; end $$`);
  const log = (): string => readFileSync(logFile(primary.processOf("patroni")), "utf8");
  return untilOrFallen(
    `a line in the log of ${primary.name}`,
    () => new RegExp(`(\\S+) LOG: +${words}`).exec(log())?.[1],
  );
}
