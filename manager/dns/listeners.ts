/** Sockets of a replica's DNS server, at all configured addresses. */
import type { Log } from "../../lib/runtime/env.js";
import { type QueryListener, listenForQueries } from "../../lib/runtime/node/query-listener.js";
import type { ReplicaDns } from "./replica-dns.js";

export class DnsListeners {
  readonly #dns: ReplicaDns | null;
  readonly #log: Log;
  readonly #open: QueryListener[] = [];

  /** `dns` null: the server is not configured, and nothing listens. */
  constructor(dns: ReplicaDns | null, log: Log) {
    this.#dns = dns;
    this.#log = log;
  }

  /** Rejects with FAILED_PRECONDITION when a port is taken. */
  async start(): Promise<void> {
    if (this.#dns === null) return;
    const { server, config } = this.#dns;
    for (const address of config.listen)
      this.#open.push(
        await listenForQueries(
          address,
          (message, client, transport) => server.answer(message, client, transport),
          this.#log,
        ),
      );
    const zones = config.zones.map(({ name }) => name).join(", ");
    this.#log.info("dns server started", { zones, at: this.#open.map(({ address }) => address).join(", ") });
  }

  async stop(): Promise<void> {
    await Promise.all(this.#open.splice(0).map((listener) => listener.stop()));
  }
}
