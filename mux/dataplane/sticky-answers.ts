/** Answers a restarted host's request for the sticky clients of its members (`lib/dataplane/sticky-clients.ts`). */
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { STICKY_PORT, writeClientLists } from "../../lib/dataplane/sticky-clients.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { Fastpath } from "./fastpath.js";
import type { MuxTables } from "./tables.js";

/** Maximum number of messages per tick. The tap device of a host has room for many more. */
const MESSAGES_PER_TICK = 64;

export class StickyAnswers {
  readonly #tables: MuxTables;
  readonly #sender: Pick<Fastpath, "sendToHost">;
  /** Members whose hosts have requested their sticky clients. One scan of the stick table serves all requests. */
  readonly #asked = new Set<number>();
  #unsent: { readonly dipId: number; readonly content: DataView }[] = [];

  constructor(tables: MuxTables, sender: Pick<Fastpath, "sendToHost">) {
    this.#tables = tables;
    this.#sender = sender;
  }

  request(poolId: number, dipId: number): void {
    const member = this.#tables.members.find(poolId, dipId);
    if (member !== NOT_FOUND && this.#tables.sticky.size > 0) this.#asked.add(member);
  }

  tick(now: number, out: PacketBatch): void {
    const { sticky, dips } = this.#tables;
    if (this.#unsent.length === 0) {
      if (this.#asked.size === 0) return;
      const lists = sticky.clientsOf(this.#asked, now);
      this.#asked.clear();
      this.#unsent = lists.flatMap((list) => writeClientLists(list).map((content) => ({ dipId: list.dipId, content })));
    }
    for (const { dipId, content } of this.#unsent.splice(0, Math.min(MESSAGES_PER_TICK, out.freePackets))) {
      const dipSlot = dips.find(dipId);
      if (dipSlot !== NOT_FOUND)
        this.#sender.sendToHost(dipSlot, STICKY_PORT, new Uint8Array(content.buffer), now, out);
    }
  }
}
