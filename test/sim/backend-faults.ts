/** Faults of worlds with the workload of `backends.ts`. */
import { assertNever } from "../../lib/core/assert.js";
import { OUTAGE_MS } from "./backend-watch.js";
import type { Backend } from "./backend.js";
import type { Backends } from "./backends.js";
import type { BackendKind, Fault } from "./fault-script.js";
import type { Strike } from "./slow-faults.js";

/** Less than the time after which backends repeat a SYN-ACK, as on real servers. */
const DELAY_MAX_MS = 180;

/** Tells the invariants what a fault of any kind does to packets. */
export function noteFault({ kind, forMs }: Fault, { watch }: Backends): void {
  if (kind === "duplication") watch.doubles(forMs);
  if (kind === "agent crash" || kind === "host killed") watch.doubles(0);
  if (kind === "loss") watch.loses(forMs);
  // These clients repeat a SYN after 200 ms, when its host may still wait for the backend. Real ones take a second.
  if (kind === "slow backend") watch.loses(forMs + DELAY_MAX_MS);
  if (kind === "MUX crash" || kind === "agent crash") watch.loses(OUTAGE_MS);
  if (kind === "host killed") watch.loses(forMs + OUTAGE_MS);
}

/** Returns false if the fault has no target. */
export function strikeBackends(kind: BackendKind, fault: Fault, { all }: Backends, strike: Strike): boolean {
  const { site, random } = strike;
  const { forMs, strength } = fault;
  const listening = all.filter(({ state }) => state === "listening");
  const backend = listening[random.below(Math.max(1, listening.length))];
  if (backend === undefined) return false;
  // Unlike `strike.later`, this outlasts the end of the faults.
  const during = (some: readonly Backend[], begin: (one: Backend) => void): true => {
    for (const one of some) begin(one);
    site.world.clock.schedule(forMs, () => some.forEach((one) => one.become("listening")));
    return true;
  };
  switch (kind) {
    case "service killed":
      return during([backend], (one) => one.kill());
    case "service closes its port":
      return during([backend], (one) => one.become("closed"));
    case "all services killed":
      return during(listening, (one) => one.kill());
    case "accept queue full":
      return during([backend], (one) => one.become("full"));
    case "slow backend":
      backend.delayMs = strength * DELAY_MAX_MS;
      site.world.clock.schedule(forMs, () => (backend.delayMs = 0));
      return true;
    case "host killed": {
      const host = backend.hosts[random.below(backend.hosts.length)];
      const agent = site.agents.find(({ name }) => name === host)!; // each backend has a host
      if (agent.unit === null) return false;
      site.bootHost(agent, forMs);
      return during(
        all.filter(({ hosts, isAgentless }) => !isAgentless && hosts[0] === host),
        (one) => one.kill(),
      );
    }
    case "no Manager":
      site.switchManagersOff(forMs, "silent");
      return true;
    default:
      return assertNever(kind);
  }
}
