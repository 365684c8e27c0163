/** One change of a configuration in use, and what it does to connections. */
import type { IpAddress, Port } from "../../../lib/core/brands.js";
import { GIVE_UP_MS } from "../../../sandbox/endpoints/mini-tcp.js";
import type { FlowGenerator } from "../../../sandbox/flow-generator.js";
import type { ChaosSite } from "../chaos-site.js";
import { dipsOf, EXIT_VIPS, POP_UP_VIP, servingDips, type Shop, SHOP_VIP } from "../shop.js";

export interface EditStep {
  readonly to: Partial<Shop>;
  /** The part of the configuration that is changed, and through which connections are opened. */
  readonly through: "shop" | "pop-up" | "exit";
  /** Effect on open connections. Default: they go on. */
  readonly open?: "reset" | "cut off";
}

const CONNECTIONS = 12;
const OPENS_PER_SECOND = 60;
/** Time in ms without an answer after which a new connection has failed. */
const ANSWERED_MS = 10_000;
/** Time in ms after which a connection that gets no answer counts as refused. */
const REFUSED_MS = 1_000;
/**
 * Time in ms until hosts have told all MUXes of connections that outlive their rule: a second, and some for the
 * machine.
 */
const NAMED_MS = 3_000;
/** Time in ms that a MUX is down: longer than the router's hold time. */
const DOWN_MS = 2_500;

/** Makes the change. `dyingMux` is killed afterwards, while the connections from before and after are open. */
export async function runStep(chaos: ChaosSite, step: EditStep, dyingMux: string | null): Promise<void> {
  const { operator, promises, history, env } = chaos;
  const open = accepts(operator.shop, step) ? await connectAll(chaos, step, step.open === undefined) : null;
  const problem = await operator.change(step.to);
  if (problem !== null) promises.break("an edit is in force when apply returns", problem);
  if (step.to.blue !== undefined) history.memberChanges.push({ atMs: env.clock.nowMs(), isStall: false });
  const fresh = accepts(operator.shop, step) ? await connectAll(chaos, step, true) : null;
  await follows(chaos, step, fresh);
  if (open !== null && step.open === "reset") await isReset(chaos, open);
  if (dyingMux !== null) {
    await chaos.sleep(NAMED_MS);
    chaos.processes.kill(dyingMux);
    await chaos.sleep(DOWN_MS);
  }
  const kept = step.open === undefined ? [open, fresh] : [fresh]; // the others have ended, or hang
  await close(
    chaos,
    kept.filter((flows) => flows !== null),
  );
  if (dyingMux !== null) await chaos.repaired();
}

const accepts = ({ guard, hasPopUp }: Shop, { through }: EditStep): boolean =>
  through === "shop" ? guard !== "nobody" : through === "exit" || hasPopUp;

function connect({ site, traffic, operator }: ChaosSite, { through }: EditStep, flows: number): FlowGenerator {
  const { fabric, plan } = site;
  const plans = { flows, opensMax: flows, opensPerSecond: OPENS_PER_SECOND, lifetimeMs: null };
  if (through === "exit") {
    const sources = fabric.backends.filter(({ address }) => dipsOf(plan, "green").includes(address));
    return traffic.connect({ ...plans, direction: "outbound", sources, destinations: traffic.servers });
  }
  const to: { readonly address: IpAddress; readonly port: Port } =
    through === "shop" ? { address: SHOP_VIP, port: operator.shop.port } : { address: POP_UP_VIP, port: 80 as Port };
  return traffic.connect({ ...plans, direction: "inbound", sources: fabric.clients, destinations: [to] });
}

/** Opens connections, each of which must be answered. `goOn`: none of them may end either. */
async function connectAll(chaos: ChaosSite, step: EditStep, goOn: boolean): Promise<FlowGenerator> {
  const flows = connect(chaos, step, CONNECTIONS);
  if (goOn) chaos.traffic.watch(flows, step.through === "exit" ? "outbound" : "inbound");
  const waiting = (): number => {
    const { answeredOnce, brokenCount } = flows.statistics();
    return CONNECTIONS - answeredOnce - brokenCount;
  };
  if (!(await chaos.work.within(ANSWERED_MS, () => waiting() === 0)))
    chaos.promises.break(
      "new connections work after an edit",
      `${waiting()} of ${CONNECTIONS} have no answer after ${ANSWERED_MS / 1_000} s`,
    );
  return flows;
}

/**
 * Checks that new connections follow the change. MUXes do when `apply` returns. Hosts may take a moment longer, so the
 * ways out and security groups are tried again.
 */
async function follows(chaos: ChaosSite, step: EditStep, first: FlowGenerator | null): Promise<void> {
  const { site, operator, promises, env, work } = chaos;
  const { shop } = operator;
  const expected: readonly string[] =
    step.through === "exit" ? [EXIT_VIPS[shop.exit]] : first === null ? [] : servingDips(site.plan, shop);
  if (step.through === "pop-up" && first !== null) return;
  const strangers = (flows: FlowGenerator): readonly string[] =>
    [...flows.statistics().spread.keys()].filter((name) => !expected.includes(name));
  const isHostsWork = step.through === "exit" || shop.guard === "nobody";
  const sinceMs = env.clock.nowMs();
  for (let flows = first; ; flows = null) {
    if (flows === null) {
      flows = connect(chaos, step, CONNECTIONS);
      await chaos.sleep(REFUSED_MS);
      flows.finish();
    }
    const found = strangers(flows);
    if (found.length === 0) return;
    if (isHostsWork && work.between(sinceMs, env.clock.nowMs()) < ANSWERED_MS) continue;
    promises.break("new connections follow an edit", `they reached ${found.join(", ")}, not ${expected.join(", ")}`);
    return;
  }
}

/** Checks that open connections to a port without a rule are reset with their next segment. */
async function isReset(chaos: ChaosSite, open: FlowGenerator): Promise<void> {
  const isOver = await chaos.work.within(ANSWERED_MS, () => open.statistics().open === 0);
  const { broken, open: left } = open.statistics();
  if (isOver && broken.every(({ because }) => because === "reset")) return;
  chaos.promises.break(
    "open connections to a removed port are reset",
    `${left} of ${CONNECTIONS} are open after ${ANSWERED_MS / 1_000} s, the first ended so: ${broken[0]?.because ?? "-"}`,
  );
}

/** Closes the connections, so that the next edit cannot end them. */
async function close(chaos: ChaosSite, all: readonly FlowGenerator[]): Promise<void> {
  for (const flows of all) flows.finish();
  await chaos.work.within(GIVE_UP_MS, () => all.every((flows) => flows.statistics().open === 0));
}
