/**
 * Table of hosts, which run DIPs. A host keeps its id until it is removed. Each start of its agent is a new
 * incarnation with its own boot id. Third-party clients of the SNAT API are hosts too.
 */
import { assert } from "../../lib/core/assert.js";
import type { HostId } from "../../lib/core/brands.js";
import type { Host } from "./hosts-and-muxes.js";
import { IdTable } from "./id-table.js";

export class HostTable {
  readonly #hosts = new IdTable<HostId, Host>();
  /**
   * Time at which this replica applied the expiry of a host: wall clock of the leader in ms since 1970. For display
   * only, and not part of the replicated state, because snapshots of feature level 1 do not contain it.
   */
  readonly silentSince = new Map<HostId, number>();
  readonly #byName = new Map<string, HostId>();

  get(id: HostId): Host | null {
    return this.#hosts.get(id);
  }

  must(id: HostId): Host {
    const host = this.#hosts.get(id);
    assert(host !== null, "a host id that is stored anywhere is known");
    return host;
  }

  named(name: string): Host | null {
    const id = this.#byName.get(name);
    return id === undefined ? null : this.must(id);
  }

  get nextId(): HostId {
    return this.#hosts.nextId;
  }

  set nextId(id: HostId) {
    this.#hosts.nextId = id;
  }

  /** Inserts a host, whose id must be `nextId`, or replaces the one with its id. */
  put(host: Host): void {
    this.#hosts.put(host.hostId, host);
    this.#byName.set(host.name, host.hostId);
  }

  remove({ hostId, name }: Host): void {
    this.#hosts.delete(hostId);
    this.#byName.delete(name);
    this.silentSince.delete(hostId);
  }

  /** All hosts in order of id. */
  all(): readonly Host[] {
    return this.#hosts.all();
  }
}
