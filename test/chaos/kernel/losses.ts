/** Which calls may suffer from a fault. Every other one is answered without a second SYN, and no download breaks. */
import type { Call } from "../../lab/checks/calls.js";
import type { Injected } from "../nemesis.js";
import type { KernelFault, Target } from "./faults.js";

export type Kind = `${"inbound" | "outbound"} ${"TCP" | "UDP"}`;

export interface AllowedLoss {
  readonly targets: readonly Target[];
  /** Kinds whose calls may fail, and kinds whose calls may need a second SYN. */
  readonly failed: readonly Kind[];
  readonly late: readonly Kind[];
  /** Largest share of a client's calls, rounded up. Default: all. */
  readonly percentMax?: number;
  readonly because: string;
}

const OUTBOUND: readonly Kind[] = ["outbound TCP", "outbound UDP"];

/** What docs/concepts/failover.md does not promise. */
const ALLOWED_LOSSES: readonly AllowedLoss[] = [
  {
    targets: ["a MUX", "all MUXes", "all processes"],
    failed: ["inbound UDP", "outbound UDP"],
    late: ["inbound TCP", "outbound TCP"],
    percentMax: 0.5,
    because: "a router loses packets while it changes a route",
  },
  {
    targets: ["all Managers", "all processes"],
    failed: OUTBOUND,
    late: OUTBOUND,
    because: "new SNAT ports wait for the Managers",
  },
  {
    targets: ["an agent", "all agents"],
    failed: ["outbound UDP"],
    late: ["inbound TCP"],
    percentMax: 0.5,
    because: "a flow with the ports of a recent one may need the agent",
  },
];

/** Time in ms after which Linux repeats a SYN. */
const SYN_REPEAT_MS = 1_000;

export const isLate = ({ outcome, handshakeMs, hasRepeatedSyn }: Call): boolean =>
  outcome === "answered" && hasRepeatedSyn === true && (handshakeMs ?? 0) >= SYN_REPEAT_MS;

/** A fault from its signal until shortly after the site was whole again, in ms since 1970. */
export interface Disturbance extends Injected {
  readonly fault: Pick<KernelFault, "target">;
}

/** The calls of one client. */
export interface Stream {
  readonly name: string;
  readonly kind: Kind;
  /** Each answer must begin with one of these words. */
  readonly answers: readonly string[];
  readonly calls: readonly Call[];
}

export interface Losses {
  /** Number of failed and late calls for each reason of `ALLOWED_LOSSES`. */
  readonly allowed: ReadonlyMap<string, number>;
  /** Number of the others for each description. */
  readonly forbidden: ReadonlyMap<string, number>;
}

export function judgeLosses(
  streams: readonly Stream[],
  disturbances: readonly Disturbance[],
  table = ALLOWED_LOSSES,
): Losses {
  const [allowed, forbidden] = [new Map<string, number>(), new Map<string, number>()];
  const count = (counts: Map<string, number>, key: string): void => void counts.set(key, (counts.get(key) ?? 0) + 1);
  for (const stream of streams) {
    if (stream.calls.length === 0) count(forbidden, `${stream.name}: no call was made`);
    const excused = new Map<string, number>();
    const hasRoom = ({ because, percentMax = 100 }: AllowedLoss): boolean =>
      (excused.get(because) ?? 0) < (stream.calls.length * percentMax) / 100;
    for (const call of stream.calls) {
      if (call.outcome === "answered") {
        if (!stream.answers.includes(call.member)) count(forbidden, `${stream.name}: the answer "${call.member}"`);
        if (!isLate(call)) continue;
      }
      const harm = isLate(call) ? "late" : "failed";
      const met = disturbances.filter((disturbance) => meets(call, disturbance));
      const loss = table.find(
        (row) =>
          row[harm].includes(stream.kind) &&
          hasRoom(row) &&
          met.some(({ fault }) => row.targets.includes(fault.target)),
      );
      const calm = call.atMs < (disturbances[0]?.fromMs ?? Infinity) ? "before the faults" : "after a fault";
      const when = met[0] === undefined ? calm : `during "${met[0].name}" (${met[0].target})`;
      if (loss === undefined) count(forbidden, `${stream.name}: ${harm === "late" ? harm : call.outcome} ${when}`);
      else for (const counts of [allowed, excused]) count(counts, loss.because);
    }
  }
  return { allowed, forbidden };
}

/** Time in ms after its start in which a fault can spoil a call. A call that has waited longer was in trouble before. */
const EXPOSED_MS = 1_000;

const meets = ({ atMs }: Call, { fromMs, toMs }: Disturbance): boolean => atMs >= fromMs - EXPOSED_MS && atMs <= toMs;
