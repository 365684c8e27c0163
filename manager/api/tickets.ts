/**
 * Proof that a request comes from another replica. The replica that a caller reaches records the action in the audit
 * log, and those to which it passes the request on do not. Any caller can claim to be a replica. With TLS its
 * certificate decides; in plain text the receiver has the sender confirm a ticket, at the sender's known address:
 *
 *     caller --> replica 1 --request, passed_on_by = "1/<random>"--> replica 2
 *                replica 1 <------------ConfirmTicket-------------- replica 2
 *
 * (T1) A ticket is sent only to replicas, and is valid only while its request is in progress.
 * (T2) A ticket that is not confirmed, for whatever reason, causes a duplicate audit record, never a missing one.
 */
import { hex } from "../../lib/core/hex.js";
import type { CallContext } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";
import { replicas } from "./methods.js";
import { askReplica } from "./other-replicas.js";

/** Time limit in ms for a confirmation: a new connection and one round trip, also between distant zones. */
const CONFIRM_MS = 1_500;

export class Tickets {
  readonly #replica: ReplicaView;
  readonly #valid = new Set<string>();

  constructor(replica: ReplicaView) {
    this.#replica = replica;
  }

  /** Calls `passOn` with a new ticket for the field `passed_on_by`. */
  async during<Result>(passOn: (ticket: string) => Promise<Result>): Promise<Result> {
    const ticket = `${this.#replica.config.nodeId}/${hex(this.#replica.env.entropy(16))}`;
    this.#valid.add(ticket);
    try {
      return await passOn(ticket);
    } finally {
      this.#valid.delete(ticket); // (T1)
    }
  }

  isValid(ticket: string): boolean {
    return this.#valid.has(ticket);
  }

  /** Resolves with true if another replica has sent the request, and so writes its audit record. Never rejects. */
  async isFromReplica({ identity }: Pick<CallContext, "identity">, ticket: string): Promise<boolean> {
    if (identity !== null) return identity.role === "manager";
    const sender = this.#replica.members().find(({ nodeId }) => ticket.startsWith(`${nodeId}/`));
    if (sender === undefined) return false;
    return askReplica(this.#replica, sender.apiAddress, replicas.confirmTicket, { ticket }, CONFIRM_MS).then(
      ({ valid }) => valid === true,
      () => false, // (T2)
    );
  }
}
