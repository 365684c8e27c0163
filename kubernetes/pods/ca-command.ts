/** `ananta-kubernetes ca show|rotate`, in the keeper's pod. `rotate` deletes the CA's Secret, and then only watches. */
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { listed } from "../../lib/core/listed.js";
import type { Clock } from "../../lib/runtime/env.js";
import { factsOf } from "../../lib/tls/ca.js";
import { sleep } from "../../lib/client/watch.js";
import { CA_SECRET } from "./cluster-ca.js";
import { COMPONENT, type Namespace } from "./namespace.js";
import { NODES, type OwnPod, type RawNode, readNode } from "./resources.js";
import { progressOf } from "./rotation.js";
import { readTrust, TRUST_MAP } from "./trust.js";

/** Exit codes, as those of `ananta`. */
const EXIT = { ok: 0, usage: 2, incomplete: 3 };
const WAIT_MS = 60_000;
const POLL_MS = 1_000;

interface CaContext {
  readonly clock: Clock;
  readonly namespace: Namespace;
  /** Resolves with null if no Manager answers. */
  readonly featureLevel: () => Promise<number | null>;
  readonly print: (line: string) => void;
  readonly warn: (line: string) => void;
}

type State = Awaited<ReturnType<typeof readState>>;

/** Resolves with the exit code. */
export async function caCommand(context: CaContext, words: readonly string[]): Promise<number> {
  const verb = words.join(" ");
  if (verb !== "show" && verb !== "rotate") {
    context.warn("Usage: ananta-kubernetes ca show | ca rotate");
    return EXIT.usage;
  }
  const before = await readState(context.namespace);
  if (verb === "show") context.print(`Pin:         ${before.pin}\nGeneration:  ${before.generation}`);
  const problems = problemsOf(verb === "show" ? before : await rotate(context, before));
  for (const problem of problems) context.warn(`warning: ${problem}`);
  return problems.length === 0 ? EXIT.ok : EXIT.incomplete;
}

async function readState(namespace: Namespace) {
  const trust = readTrust((await namespace.get("configmaps", TRUST_MAP))?.data);
  if (trust === null) throw new AnantaError("UNAVAILABLE", "the keeper has not published a CA yet; its log says why");
  const { pin, generation } = factsOf(trust.ca);
  const pods = await namespace.list<OwnPod>("pods");
  const { items } = (await namespace.api.request("GET", NODES)) as { items: readonly RawNode[] };
  const nodes = new Map(items.map((node) => [node.metadata.name, readNode(node)]));
  const orphanedKeeper = pods.find(
    ({ metadata, spec }) => metadata.labels?.[COMPONENT] === "keeper" && spec.nodeName && !nodes.has(spec.nodeName),
  );
  const hasSecret = (await namespace.get("secrets", CA_SECRET)) !== null;
  const hasMuxKey = trust.muxKeyOf === pin;
  return { pin, generation, orphanedKeeper, hasSecret, hasMuxKey, nodes: progressOf(pin, pods, nodes) };
}

async function rotate(context: CaContext, before: State): Promise<State> {
  const { clock, namespace, print } = context;
  await checkRotation(context, before);
  const secret = await namespace.get("secrets", CA_SECRET);
  if (secret !== null) await namespace.delete("secrets", secret);
  const printed = new Set<string>();
  const untilMs = clock.nowMs() + WAIT_MS;
  for (;;) {
    await sleep(clock, POLL_MS);
    const state = await readState(namespace);
    const isLate = clock.nowMs() >= untilMs;
    if (state.pin === before.pin && isLate)
      throw new AnantaError("UNAVAILABLE", "the keeper has not made the next CA yet; its log says why");
    if (state.pin === before.pin) continue;
    const lines = [
      `CA rotated; its pin is ${state.pin}`,
      ...state.nodes.flatMap(({ name, behind }) => (behind.length === 0 ? `node/${name} has the new CA` : [])),
      ...(state.hasMuxKey ? ["key of the MUXes rotated"] : []),
    ];
    for (const line of lines.filter((one) => !printed.has(one))) {
      printed.add(line);
      print(line);
    }
    const isAwaited = state.nodes.some(({ isReady, behind }) => isReady && behind.length > 0);
    if (isLate || (state.hasMuxKey && !isAwaited)) return state;
  }
}

/** Throws if a rotation is unsafe. Unreachable Managers do not prevent it: a stolen key may be the cause. */
async function checkRotation({ featureLevel }: CaContext, { orphanedKeeper }: State): Promise<void> {
  const refuse = (message: string) => new AnantaError("FAILED_PRECONDITION", `nothing was changed: ${message}`);
  if (orphanedKeeper !== undefined)
    throw refuse(`the pod ${orphanedKeeper.metadata.name} of a deleted node could read the new key; wait for its end`);
  if (((await featureLevel()) ?? Infinity) < LEVEL_OF.keys)
    throw refuse(`a rotation needs feature level ${LEVEL_OF.keys}; run: ananta cluster upgrade`);
}

const problemsOf = ({ nodes, hasSecret, hasMuxKey }: State): readonly string[] => [
  ...(hasSecret ? [] : [`the Secret ${CA_SECRET} is missing; the keeper's log says why it has no next CA`]),
  ...nodes
    .filter(({ behind }) => behind.length > 0)
    .map(({ name, isReady, behind }) =>
      isReady
        ? `node ${name} has no certificate of this CA yet for ${listed(behind)}`
        : `node ${name} is off, and follows by itself when it returns`,
    ),
  ...(hasMuxKey
    ? []
    : ["the keeper has yet to replace and back up the key of the MUXes; it needs a majority of the Managers"]),
];
