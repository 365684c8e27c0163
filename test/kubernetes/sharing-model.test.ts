/**
 * Random edits of Services that share addresses, checked against `sharing-model.ts` after each step. A failure prints
 * the seed and all steps with their states. ANANTA_TEST_RUNS sets the number of runs.
 */
import { afterEach, expect, test } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { testSeed } from "../kit/virtual-world.js";
import { service, SERVICES, SLICES } from "./resources.js";
import { createService, Scene } from "./scene.js";
import { type Edit, editsOf, Invariants, POOL, randomStep, type Spec, type State, type Step } from "./sharing-model.js";

const RUNS = Number(process.env["ANANTA_TEST_RUNS"] ?? 2);
const STEPS = 40;
/** Time for a change, and for the retries of a refused Service after 1 s and 2 s more. */
const SETTLE_MS = { change: 300, retries: 3_000 };

let scene: Scene;
afterEach(() => scene.stop());

const nodePortOf = (name: string): number => 30_000 + name.charCodeAt(0);

function manifestOf(name: string, { namespace, ports, key, request }: Spec) {
  const [kind, value = null] = key?.split(" ") ?? [];
  const annotations = {
    "ananta/sharing-key": kind === "ananta" ? value : null,
    "metallb.io/allow-shared-ip": kind === "metallb" ? value : null,
    "ananta/addresses": request,
  };
  const { spec } = service(name, {
    ports: ports.map((port) => ({ protocol: "TCP", port, nodePort: nodePortOf(name) })),
  });
  return { metadata: { namespace, name, annotations }, spec };
}

class User {
  readonly #specs = new Map<string, Spec>();
  readonly #pool: object;

  constructor(shareAcrossNamespaces: boolean) {
    this.#pool = { addresses: [...POOL], restSeconds: 0, kubernetes: { shareAcrossNamespaces } };
  }

  applyPool(): Promise<unknown> {
    return scene.run(scene.operator.apply([{ metadata: { name: "public" }, addressPool: this.#pool }]));
  }

  async perform(step: Step): Promise<void> {
    const restarts = step.kind === "restart" || step.kind === "rebuild";
    const statuses = new Map([...this.#specs.keys()].map((name) => [name, scene.service(name)?.ingress]));
    const hasLeft = (name: string) =>
      (statuses.get(name) ?? []).some(({ ip }) => ip !== scene.service(name)?.ingress[0]?.ip);
    if (restarts) await scene.stopController();
    for (const edit of editsOf(step)) this.#edit(edit, statuses);
    if (step.kind === "rebuild") await this.#loseVips(step.isLate);
    if (restarts) await scene.startController();
    if (step.kind === "rebuild" && step.isLate) await this.applyPool();
    await scene.site.advance(SETTLE_MS.change);
    const isWaiting = [...this.#specs.keys()].some((name) => !scene.statusOf(name).startsWith("InForce"));
    const mayFree = step.kind === "rebuild" ? step.isLate : [...statuses.keys()].some(hasLeft);
    if (isWaiting && mayFree) await scene.site.advance(SETTLE_MS.retries);
  }

  async observe(): Promise<State> {
    const vips = (await scene.objects("Vip")).map(({ vip }) => vip!);
    const rules = vips.flatMap(({ address, rules: all }) => (all ?? []).map((rule) => ({ ...rule, address })));
    const services = [...this.#specs].map(([name, spec]) => {
      const { ingress, conditions } = scene.service(name)!;
      const { reason = "", message = "" } = conditions[0] ?? {};
      const own = rules.filter(({ backendPort }) => backendPort === nodePortOf(name));
      const texts = own.map(({ address, port }) => `${address!}:${port!}`);
      return { name, ...spec, address: ingress[0]?.ip ?? null, reason, message, rules: texts };
    });
    return { services, vips: vips.map(({ address }) => address!), ruleCount: rules.length };
  }

  #edit(edit: Edit, statuses: ReadonlyMap<string, unknown>): void {
    const { name } = edit;
    if (edit.kind === "delete") {
      this.#specs.delete(name);
      for (const kind of [SERVICES, SLICES]) scene.api.delete(`${kind}/${name}`);
      return;
    }
    const spec = { ...this.#specs.get(name)!, ...edit.spec };
    this.#specs.set(name, spec);
    const manifest = manifestOf(name, spec);
    const status = { loadBalancer: { ingress: edit.kind === "create" ? statuses.get(edit.statusOf ?? "") : [] } };
    if (edit.kind === "change") scene.api.patch(`${SERVICES}/${name}`, manifest);
    else createService(scene.api, Object.assign(manifest, { status }));
  }

  async #loseVips(withPool: boolean): Promise<void> {
    const vips = (await scene.objects("Vip")).map(({ metadata }) => ({ kind: "Vip", name: metadata!.name! }) as const);
    if (vips.length > 0) await scene.run(scene.operator.delete(vips));
    await scene.site.advance(200);
    if (withPool) await scene.run(scene.operator.delete([{ kind: "AddressPool", name: "public" }]));
  }
}

const linesOf = ({ services }: State): readonly string[] =>
  services.map(({ namespace, name, ports, key, request, address, reason, rules }) =>
    [`    ${namespace}/${name}`, ports, key, request, "->", reason, address, rules].map(String).join("  "),
  );

async function writes(): Promise<unknown> {
  return [scene.api.patches, (await scene.objects("Vip")).map(({ metadata }) => metadata)];
}

test.each(Array.from({ length: RUNS }, (_, run) => run))(
  `random edits replace no address silently, with ANANTA_TEST_SEED=${process.env["ANANTA_TEST_SEED"] ?? 1}, run %d`,
  async (run) => {
    const random = createRandom(testSeed(`sharing ${run}`));
    const isSharedAcrossNamespaces = random.below(2) === 0;
    const [user, invariants] = [new User(isSharedAcrossNamespaces), new Invariants(isSharedAcrossNamespaces)];
    scene = await Scene.start("sharing model");
    await user.applyPool();
    await scene.startController();
    const history = [`shareAcrossNamespaces: ${isSharedAcrossNamespaces}`];
    let state = await user.observe();
    for (let count = 0; count < STEPS; count++) {
      const [before, step] = [state, randomStep(random, state)];
      await user.perform(step);
      state = await user.observe();
      history.push(JSON.stringify(step), ...linesOf(state));
      expect(invariants.check(before, step, state), history.join("\n")).toEqual([]);
    }
    const settled = await writes();
    await scene.stopController();
    await scene.startController();
    await scene.site.advance(SETTLE_MS.retries);
    expect(await writes(), `the writes end\n${history.join("\n")}`).toEqual(settled);
  },
);
