/** Faults that move the fenced pool to another member. Each counts only if that member then gets data. */
import { FENCED_POOL } from "../fenced-pool.js";
import { type Fault, hold, pick } from "./fault.js";
import { succeed } from "./replicas.js";

const switched: Fault = {
  name: "fenced: a switch",
  sparesManagers: true,
  async run(chaos, random) {
    const { fenced } = chaos.clients;
    await fenced.expectData();
    const former = fenced.receiver;
    const next = pick(
      random,
      fenced.members.filter((dip) => dip !== former),
    );
    await succeed(chaos, pick(random, chaos.managers), "pool", "switch", FENCED_POOL, next);
    return (await fenced.expectData(former)) ? `${former ?? ""} to ${fenced.receiver ?? ""}` : null;
  },
};

/** The MUX hears of no successor, and keeps sending to the former member. Only the lease keeps the data from it. */
const cutOff: Fault = {
  name: "fenced: the member's host and a MUX lose the Managers",
  wide: true,
  async run(chaos, random) {
    const { fenced } = chaos.clients;
    await fenced.expectData();
    const [former, host] = [fenced.receiver, fenced.host];
    if (host === undefined) return null;
    const away = [host, pick(random, chaos.site.plan.muxes).name];
    chaos.mesh.cut(away, chaos.managers);
    chaos.mesh.cut(chaos.managers, away);
    const hasMoved = await fenced.expectData(former);
    await chaos.sleep(hold(random));
    chaos.mesh.heal(random.below(2) === 0);
    return hasMoved ? away.join(" and ") : null;
  },
};

/** The agent wakes up with packets that have waited for it, and with a lease that has ended meanwhile. */
const frozen: Fault = {
  name: "fenced: the member's host freezes",
  sparesManagers: true,
  async run(chaos) {
    const { fenced } = chaos.clients;
    await fenced.expectData();
    const [former, host] = [fenced.receiver, fenced.host];
    if (host === undefined) return null;
    chaos.processes.pause(host);
    const hasMoved = await fenced.expectData(former);
    chaos.processes.resume(host);
    return hasMoved ? host : null;
  },
};

export const FENCING_FAULTS: readonly Fault[] = [switched, cutOff, frozen];
