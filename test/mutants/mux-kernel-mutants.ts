/** Mistakes in the eBPF programs of a MUX, and in the tables that they share with its process. */
import type { Mutant } from "./mutant.js";

const FLOODS = ["test/linux/mux-floods.test.ts"] as const;
const EQUALITY = ["test/linux/mux-equality.test.ts"] as const;
const PROGRAM = ["test/linux/mux-program.test.ts"] as const;

const inProgram = (name: string, header: string, mutant: Omit<Mutant, "name" | "file">): Mutant => ({
  name: `kernel-mux-${name}`,
  file: `mux/kernel/bpf/${header}`,
  program: "mux",
  ...mutant,
});

export const MUX_KERNEL_MUTANTS: readonly Mutant[] = [
  // ---- the decision ----
  inProgram("ignores-generation", "balance.h", {
    find: "usually(backend.generation == binding.generation) ? backend.dip : ABSENT",
    replace: "backend.dip",
    breaks: "a flow does not follow its entry to a backend whose flows have been ended",
    killers: PROGRAM,
  }),
  inProgram("drops-during-change", "mux-choose.h", {
    find: "!READ_ONCE(shared.is_changing) && ",
    replace: "",
    breaks: "tables in the middle of a change drop no packet",
    killers: ["test/linux/mux-first-packets.test.ts"],
  }),
  inProgram("lets-busy-flow-expire", "mux-choose.h", {
    find: "    if (rarely(entry->seen != shared.now)) entry->seen = shared.now;\n",
    replace: "",
    breaks: "a flow that only the kernel forwards keeps its entry",
    killers: PROGRAM,
  }),
  inProgram("misses-end-of-known-flow", "mux-choose.h", {
    find: " && usually(!is_last(flow))",
    replace: "",
    breaks: "the end of a connection counts for least connections",
    killers: EQUALITY,
  }),
  inProgram("ignores-newer-handshake", "mux-former.h", {
    find: "(usually(cached->stage == OPEN) && usually(cached->member == member))",
    replace: "true",
    breaks: "a client that uses its port again reaches the member that got its SYN",
    killers: EQUALITY,
  }),
  // ---- the flow table ----
  inProgram("searches-only-first-group", "mux-entries.h", {
    find: "} else if (usually(!has_overflowed(tags, table_hash))) {",
    replace: "} else {",
    breaks: "a flow whose group was full stays at its backend",
    killers: ["test/linux/mux-growth.test.ts"],
  }),
  inProgram("trusts-tag-of-other-client", "mux-entries.h", {
    find: "usually(entry->client == client) && ",
    replace: "",
    breaks: "a flow follows only its own entry",
    killers: ["test/linux/mux-growth.test.ts"],
  }),
  inProgram("confuses-ipv6-networks", "mux-entries.h", {
    find: "if (!source.first) return last;",
    replace: "if (source.first != 1) return last;",
    breaks: "program and pipeline find the same entry of an IPv6 client",
    killers: PROGRAM,
  }),
  inProgram("forgets-tags-of-older-pending-flows", "mux-pending.h", {
    find: " | pending_tag_of(flows[1].table_hash) << 8",
    replace: "",
    breaks: "a pending flow keeps its backend while newer ones share its bucket",
    killers: FLOODS,
  }),
  {
    name: "overflow-ends-with-first-flow",
    file: "mux/dataplane/flow-index.ts",
    find: "if ((this.#overflows[at + bit]! += change) === 0)",
    replace: "if ((this.#overflows[at + bit]! += change) === 0 || change < 0)",
    breaks: "a flow whose group was full is found until it ends",
    killers: ["test/mux/dataplane/flow-index.test.ts"],
  },
  {
    name: "resize-keeps-former-links",
    file: "mux/dataplane/flow-queues.ts",
    find: "      words[at + PREVIOUS] = renumbered(words[at + PREVIOUS]!);\n",
    replace: "",
    breaks: "flows expire in their order after the table has grown",
    killers: ["test/linux/mux-growth.test.ts"],
  },
  // ---- floods ----
  inProgram("floods-over-former-state", "mux-choose.h", {
    find: "is_flooded(vip, flow->queue) && former->dip == UNSEEN;",
    replace: "is_flooded(vip, flow->queue);",
    breaks: "a client that uses its port again in a flood is served",
    killers: [...EQUALITY, ...FLOODS],
  }),
  inProgram("forgets-flow-past-avoided-member", "mux-choose.h", {
    find: "  if (rarely(tag > 0 && (tag & TAG_FIELD_BITS) != TO_OWNER)) return true;\n",
    replace: "",
    breaks: "a connection that goes past an avoided member in a flood stays with the other one",
    killers: FLOODS,
  }),
  inProgram("lets-flood-displace-rival", "mux-dispatch.h", {
    find: "if (moves || !is_other_rival(cached, syn.table_hash)) *cached = syn;",
    replace: "if (moves || syn.member < ~0u) *cached = syn;",
    breaks: "a client that uses its port again is served among many SYNs",
    killers: FLOODS,
  }),
  inProgram("lets-real-datagrams-sustain-flood", "mux-remember.h", {
    find: "if (goes_on && (",
    replace: "if (goes_on && is_alone && (",
    breaks: "a flood ends although real flows of datagrams go on beginning",
    killers: FLOODS,
  }),
  inProgram("takes-busy-flow-for-flood", "mux-choose.h", {
    find: "return is_flood_sample(flow->queue) && !begins_handshake(flow);",
    replace: "return false;",
    breaks: "a busy flow of datagrams does not keep its VIP flooded",
    killers: FLOODS,
  }),
  inProgram("floods-while-process-is-late", "mux-floods.h", {
    find: "shared.now + (is_process_late() ? since_alive() : 0)",
    replace: "shared.now",
    breaks: "a late process does not turn a steady rate into a flood",
    killers: FLOODS,
  }),
  inProgram("shares-counters-among-queues", "mux.h", {
    find: " + queue * QUEUE_BLOCK;",
    replace: ";",
    breaks: "two processors write no common cache line",
    killers: ["test/linux/mux-queues.test.ts"],
  }),
  inProgram("queues-moves-with-flood", "mux.bpf.c", {
    find: " && tag == URGENT_TAG) return MESSAGE_QUEUE;",
    replace: " && tag == URGENT_TAG) return CLIENT_QUEUE;",
    breaks: "a client that uses its port again is served in a flood that reaches the process",
    killers: ["test/linux/mux-tap.test.ts"],
  }),
  inProgram("unlimited-urgent-packets", "mux.bpf.c", {
    find: " && shared.urgent_credit > 0",
    replace: "",
    breaks: "SYNs that may move a flow take no room from the answers of hosts",
    killers: ["test/linux/mux-tap.test.ts"],
  }),
  inProgram("urgent-syns-of-flood", "mux-choose.h", {
    find: "shared.urgent_credit > URGENT_RESERVE",
    replace: "true",
    breaks: "a client that uses its port again is served in a SYN flood that repeats its sources",
    killers: ["test/linux/urgent-credit.test.ts"],
  }),
  inProgram("no-urgent-pending-flows", "mux-former.h", {
    find: "pending.member & IS_CONFIRMED ? HAS_OPENED : 0,",
    replace: "0,",
    breaks: "a returning client whose former connection has no entry is served in a flood",
    killers: ["test/linux/urgent-credit.test.ts"],
  }),
  inProgram("queues-relays-with-messages", "mux.bpf.c", {
    find: " || has_relay_mark(&ip) ?",
    replace: " ?",
    breaks: "a flood that a peer relays takes no room from the answers of hosts",
    killers: ["test/linux/mux-tap.test.ts"],
  }),
];
