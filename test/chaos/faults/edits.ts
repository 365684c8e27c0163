/**
 * Edits of a configuration that is in use. Each step of an edit follows the same order:
 *
 *     connections are open --> apply, in force --> new connections --> (a MUX dies) --> all connections close
 *
 * Expected effects are those of docs/reference/configuration.md, "Changing objects".
 */
import type { Port } from "../../../lib/core/brands.js";
import type { Random } from "../../../lib/core/random.js";
import { BACKEND_PORT } from "../../../sandbox/site.js";
import { OTHER_BACKEND_PORT, type Shop } from "../shop.js";
import { type EditStep, runStep } from "./edit-step.js";
import { type Fault, pick } from "./fault.js";

interface Edit {
  readonly name: string;
  /** Returns the steps that change this configuration. */
  readonly steps: (shop: Shop, random: Random) => readonly EditStep[];
}

const HTTP = 80 as Port;
const OTHER_HTTP = 81 as Port;
const EVEN = [100, 100, 100];

const step = (to: Partial<Shop>): EditStep => ({ to, through: "shop" });

/** Weights of the blue pool with another one at a random place. */
function weights(random: Random, weight: number | null): Partial<Shop> {
  const place = random.below(EVEN.length);
  return { blue: EVEN.map((even, at) => (at === place ? weight : even)) };
}

const LIST: readonly Edit[] = [
  {
    name: "edit: a member leaves and returns",
    steps: (_, random) => [step({ pool: "blue" }), step(weights(random, null)), step({ blue: EVEN })],
  },
  {
    name: "edit: weights",
    steps: (_, random) => [
      step({ pool: "blue", ...weights(random, 1 + random.below(1_000)) }),
      step(weights(random, 0)),
      step({ blue: EVEN }),
    ],
  },
  {
    name: "edit: a rule gets another pool",
    steps: ({ pool }) => [step({ pool: pool === "blue" ? "green" : "blue" })],
  },
  {
    name: "edit: a rule gets another backend port",
    steps: ({ backendPort }) => [
      step({ backendPort: backendPort === BACKEND_PORT ? OTHER_BACKEND_PORT : BACKEND_PORT }),
    ],
  },
  {
    name: "edit: a rule gets another port",
    steps: ({ port }) => [{ ...step({ port: port === HTTP ? OTHER_HTTP : HTTP }), open: "reset" }],
  },
  {
    name: "edit: outbound moves to another VIP",
    steps: ({ exit }) => [{ to: { exit: exit === "exit-1" ? "exit-2" : "exit-1" }, through: "exit" }],
  },
  {
    name: "edit: security groups",
    steps: () => [step({ guard: "clients" }), step({ guard: "nobody" }), step({ guard: "none" })],
  },
  {
    name: "edit: a VIP is created and deleted",
    steps: () => [
      { to: { hasPopUp: true }, through: "pop-up" },
      { to: { hasPopUp: false }, through: "pop-up", open: "cut off" },
    ],
  },
];

export const EDITS: readonly Fault[] = LIST.map(({ name, steps }) => ({
  name,
  sparesManagers: true,
  async run(chaos, random) {
    const list = steps(chaos.operator.shop, random);
    const dyingAt = random.below(2 * list.length); // in half of all edits
    const mux = pick(random, chaos.site.plan.muxes).name;
    for (const [at, one] of list.entries()) await runStep(chaos, one, at === dyingAt ? mux : null);
    return dyingAt < list.length ? `and ${mux} died` : "applied";
  },
}));
