/**
 * Reports the list of this host's backends to the Managers.
 *
 *     change --same turn--> whole list, numbered, on a running stream --> confirmation --> view has it --> settled
 *                               ^--- again while there is no confirmation, or a DIP is refused
 *
 * Below feature level 8 only a hello declares backends. Both streams are then replaced, and because the hello of a
 * running process may list fewer backends than it has, a removal needs a new boot id.
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { SERVER_ADDRESSES_MAX } from "../../lib/core/backend.js";
import { comparePositions, type Position } from "../../lib/dataplane/projection-receiver.js";
import type { DualStream } from "../../lib/control/dual-stream.js";
import type { Env, Timer } from "../../lib/runtime/env.js";
import type { ananta } from "../../proto/gen/wire.js";
import { isServer } from "../config.js";
import type { Backends } from "./backends.js";

/** Retry interval in ms of a list. It bounds the delay until this host gets a DIP that another has released. */
const REPEAT_MS = 500;
/** Interval in ms at which the server's addresses are read. */
const LOOK_MS = 1_000;

export interface DipListsOptions {
  readonly env: Pick<Env, "clock" | "log">;
  readonly backends: Backends;
  /** Returns the addresses of this server's NICs. Absent: it has only those of its DIPs. */
  readonly serverAddresses?: (() => readonly string[]) | undefined;
  readonly streams: Pick<
    DualStream<ananta.v1.AgentToManager.$Properties, unknown>,
    "active" | "standby" | "preferred" | "replaceAll"
  >;
  /** Returns the position of the view in force. */
  readonly position: () => Position;
  readonly newBootId: () => void;
  /** Called when a backend that has returned may be served again. */
  readonly settled: () => void;
}

export class DipLists {
  /** Reasons why the Managers have refused DIPs of the list, one sentence each. */
  refusals: readonly string[] = [];
  readonly #options: DipListsOptions;
  /** True if the Managers accept lists, according to the latest welcome or heartbeat; null: none has arrived. */
  #takesLists: boolean | null = null;
  /** Newest confirmed revision. `#greeted`: newest revision that needs no new hello to reach the Managers. */
  #confirmed = 0;
  #greeted = 1;
  #hasLost = false;
  /** Addresses of the server in the latest list. `#listedRevision`: the revision of that list. */
  #listed: readonly string[] = [];
  #listedRevision = 0;
  #lookAtMs = 0;
  /** Confirmed revisions whose log position the view has not reached yet. */
  #awaited: { readonly revision: number; readonly position: Position }[] = [];
  #soon: Timer | null = null;
  #repeat: Timer | null = null;
  #isStopped = false;

  constructor(options: DipListsOptions) {
    this.#options = options;
  }

  stop(): void {
    this.#isStopped = true;
    this.#soon?.cancel();
    this.#repeat?.cancel();
  }

  /** Returns the current list in wire format. */
  list(): { readonly revision: number; readonly dips: ananta.v1.HostDip.$Properties[] } {
    const { revision, declared } = this.#options.backends;
    const others = this.#options.serverAddresses?.() ?? [];
    if (revision !== this.#listedRevision) [this.#listed, this.#listedRevision] = [others, revision];
    const dips = declared.map((dip) => {
      const { tenant, address, locator, identity = "", name = "" } = dip;
      const serverAddresses = isServer(dip)
        ? [...new Set([address, ...this.#listed])].slice(0, SERVER_ADDRESSES_MAX)
        : [];
      return { tenant, address, locator, identity, name, serverAddresses };
    });
    return { revision, dips };
  }

  /** Sends a new list when the server's addresses have changed, so that no carrier connects to them. */
  tick(nowMs: number): void {
    if (nowMs < this.#lookAtMs || this.#takesLists !== true) return;
    this.#lookAtMs = nowMs + LOOK_MS;
    if (isEqual(this.#options.serverAddresses?.() ?? [], this.#listed)) return;
    this.#options.backends.revision++;
    this.#declare();
  }

  changed(hasLost: boolean): void {
    this.#hasLost ||= hasLost;
    this.#declare();
  }

  welcomed(takesLists: boolean): void {
    this.#takesLists = takesLists;
    this.#confirmed = 0; // the hello may have left out DIPs, and only a confirmation says so
    if (!takesLists) this.refusals = [];
    this.#declare();
  }

  /** Handles a heartbeat that says the Managers accept lists. Earlier hellos declared the DIPs without identities. */
  offered(): void {
    if (this.#takesLists !== true) this.welcomed(true);
  }

  confirmed({ revision, clusterEpoch, index, refusals }: ananta.v1.DipsConfirmed): void {
    if (revision < this.#confirmed) return;
    this.#confirmed = revision;
    for (const reason of refusals)
      if (!this.refusals.includes(reason)) this.#options.env.log.warn("a backend is not served yet", { reason });
    this.refusals = refusals;
    if (revision === this.#options.backends.revision) {
      this.#greeted = revision;
      this.#hasLost = false;
    }
    if (this.#awaited.at(-1)?.revision !== revision)
      this.#awaited.push({ revision, position: { clusterEpoch, index: index as LogIndex } });
    this.viewAdvanced();
  }

  viewAdvanced(): void {
    const position = this.#options.position();
    const reached = this.#awaited.findLast((awaited) => comparePositions(awaited.position, position) <= 0);
    if (reached === undefined) return;
    this.#awaited = this.#awaited.filter(({ revision }) => revision > reached.revision);
    this.#settle(reached.revision);
  }

  #settle(revision: number): void {
    if (this.#options.backends.settle(revision)) this.#options.settled();
  }

  #declare(): void {
    const { env, backends, streams, newBootId } = this.#options;
    if (this.#isStopped) return;
    if (this.#takesLists === true) this.#soon ??= env.clock.nextTurn(() => this.#send(false));
    else if (this.#takesLists === false && this.#greeted < backends.revision) {
      if (this.#hasLost) newBootId();
      this.#greeted = backends.revision;
      this.#hasLost = false;
      this.#settle(backends.revision);
      streams.replaceAll("the backends of this host have changed");
    }
  }

  /** Sends the list. An unconfirmed list is retried on both streams, because one replica may be paused. */
  #send(isRepeated: boolean): void {
    const { env, backends, streams } = this.#options;
    for (const timer of [this.#soon, this.#repeat]) timer?.cancel();
    this.#soon = null;
    const isConfirmed = this.#confirmed === backends.revision;
    if (this.#takesLists !== true || (isConfirmed && this.refusals.length === 0)) return;
    const { active, standby, preferred } = streams;
    for (const stream of isRepeated && !isConfirmed ? [active, standby] : [preferred ?? active])
      if (stream !== null && !stream.isBlocked) stream.send({ dips: this.list() });
    this.#repeat = env.clock.setTimer(REPEAT_MS, () => this.#send(true));
  }
}
