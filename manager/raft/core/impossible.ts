/**
 * Recognizes messages that no correct replica sends. The core drops them before they have any effect, so that its
 * assertions check this replica and not its peers. They come from a defect, or a replica with a rolled-back disk.
 */
import type { AppendRequest, Message } from "./messages.js";
import { hardStateSettled, type State } from "./state.js";

/** Maximum rise of the term by one message: 20 years of elections. Larger steps could use up the safe integers. */
const TERM_STEP_MAX = 2 ** 32;

/** Returns why the message is impossible, or null. For a message of an older term, only its structure is checked. */
export function whyImpossible(s: State, m: Message): string | null {
  if (m.term - s.term > TERM_STEP_MAX) return "its term is out of reach";
  switch (m.kind) {
    case "append-request":
      return secondLeader(s, m) ?? disorderIn(m);
    case "heartbeat":
      return secondLeader(s, m);
    case "install-snapshot":
      return secondLeader(s, m) ?? (isPlace(m.snapshot.index, m.snapshot.term, m) ? null : NO_PLACE);
    case "append-response": {
      const isForUs = m.term === s.term && s.role.kind === "leader";
      return isForUs && m.matchIndex > s.log.lastIndex ? "it acknowledges entries that the leader lacks" : null;
    }
    case "vote-response": {
      // A candidate requests votes only after its own vote is durable.
      const isEarly = m.term === s.term && s.role.kind === "candidate" && !hardStateSettled(s);
      return isEarly && m.granted ? "it grants a vote that was not requested" : null;
    }
    default:
      return null;
  }
}

const NO_PLACE = "it names an entry that its sender cannot have";

/** Detects a second leader in the current term, which violates Election Safety (Raft §5.2). */
const secondLeader = (s: State, m: Message): string | null =>
  m.term === s.term && s.leader !== null && s.leader !== m.from ? "its term has another leader" : null;

/** True if the sender's log can have this term at this index. Only the empty log has term 0. */
const isPlace = (index: number, term: number, m: Message): boolean => term <= m.term && (index === 0) === (term === 0);

function disorderIn(m: AppendRequest): string | null {
  let { prevIndex: index, prevTerm: term } = m;
  if (!isPlace(index, term, m)) return NO_PLACE;
  for (const entry of m.entries) {
    if (entry.index !== index + 1 || entry.term < term) return "its entries are out of order";
    ({ index, term } = entry);
    if (!isPlace(index, term, m)) return NO_PLACE;
  }
  return null;
}
