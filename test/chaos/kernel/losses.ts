/** Which calls may fail during a fault. Every other call must be answered, and no download may ever break. */
import type { Call } from "../../lab/checks/calls.js";
import type { Injected } from "../nemesis.js";
import type { KernelFault, Target } from "./faults.js";

export type Kind = `${"inbound" | "outbound"} ${"TCP" | "UDP"}`;

export interface AllowedLoss {
  readonly targets: readonly Target[];
  /** Without one agent, only the outbound calls of its own host may fail. */
  readonly kinds: readonly Kind[];
  readonly because: string;
}

const DATAGRAMS: readonly Kind[] = ["inbound UDP", "outbound UDP"];
const OUTBOUND: readonly Kind[] = ["outbound TCP", "outbound UDP"];
const ALL: readonly Kind[] = ["inbound TCP", "inbound UDP", ...OUTBOUND];

/** What docs/concepts/failover.md does not promise. */
const ALLOWED_LOSSES: readonly AllowedLoss[] = [
  { targets: ["a MUX"], kinds: DATAGRAMS, because: "the router takes time to notice, and nobody repeats a datagram" },
  { targets: ["an agent", "all agents"], kinds: ALL, because: "backend ports of two VIPs need the agent" },
  { targets: ["all Managers"], kinds: OUTBOUND, because: "new SNAT ports wait for the Managers" },
  { targets: ["all MUXes", "all processes"], kinds: ALL, because: "routes end with the last MUX" },
];

/** Targets without which the site need not serve: new connections and downloads may wait for their return. */
export const INDISPENSABLE: readonly Target[] = ["all MUXes", "all agents", "all processes"];

/** A fault from its signal until shortly after the site was whole again, in ms since 1970. */
export interface Disturbance extends Injected {
  readonly fault: Pick<KernelFault, "target">;
  readonly processes: readonly string[];
}

/** The calls of one client. */
export interface Stream {
  readonly name: string;
  readonly kind: Kind;
  /** Name of the agent through which all calls leave; null: they come from outside. */
  readonly agent: string | null;
  /** Each answer must begin with one of these words. */
  readonly answers: readonly string[];
  readonly calls: readonly Call[];
}

export interface Losses {
  /** Number of failed calls for each reason of `ALLOWED_LOSSES`. */
  readonly allowed: ReadonlyMap<string, number>;
  /** Number of other failed calls for each description. */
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
    for (const call of stream.calls) {
      if (call.outcome === "answered") {
        if (!stream.answers.includes(call.member)) count(forbidden, `${stream.name}: the answer "${call.member}"`);
        continue;
      }
      const met = disturbances.filter((disturbance) => meets(call, disturbance));
      const loss = table.find((row) => met.some((disturbance) => excuses(row, disturbance, stream)));
      const when = met[0] === undefined ? "between faults" : `during "${met[0].name}" (${met[0].target})`;
      if (loss === undefined) count(forbidden, `${stream.name}: ${call.outcome} ${when}`);
      else count(allowed, loss.because);
    }
  }
  return { allowed, forbidden };
}

/** Time in ms after its start in which a fault can spoil a call. A call that has waited longer was in trouble before. */
const EXPOSED_MS = 1_000;

const meets = ({ atMs }: Call, { fromMs, toMs }: Disturbance): boolean => atMs >= fromMs - EXPOSED_MS && atMs <= toMs;

function excuses({ targets, kinds }: AllowedLoss, { fault, processes }: Disturbance, { kind, agent }: Stream): boolean {
  const isSpared = fault.target === "an agent" && agent !== null && !processes.includes(agent);
  return targets.includes(fault.target) && kinds.includes(kind) && !isSpared;
}
