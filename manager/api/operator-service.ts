/** Handlers that change and read objects (proto/ananta/v1/operator.proto). Any replica answers. */
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { CallContext } from "../../lib/runtime/env.js";
import { checkOrigin } from "../projection/origin.js";
import { checkName, tenantOf } from "../projection/registration.js";
import type { ReplicaView } from "../replica-view.js";
import { addressOf, withAddress } from "../../lib/objects/chosen-address.js";
import { type ApplyObject, isKind, KIND_WORDS, type ObjectKind, type ObjectRef } from "../../lib/objects/kinds.js";
import { selectorOf } from "../../lib/objects/label-selector.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { ObjectOutcome } from "../state/commands/results.js";
import { unreadable } from "../stages/readable-command.js";
import { addressProblems, poolsSeenBy, replicaProblems } from "./access/own-addresses.js";
import { nameProblems } from "./access/own-names.js";
import { budget, commit, throwIfRefused } from "./commit.js";
import { whenInForce } from "./in-force.js";
import { endedByDeletion, endedConnections } from "./objects/ended-connections.js";
import { levelOfClient, withLaterFields } from "./objects/later-fields.js";
import { checkFencedPools } from "./objects/fenced-pools.js";
import { checkMirrorTimes } from "./objects/mirror-times.js";
import { levelError, levelProblems, problemsError } from "../../lib/documents/request-problems.js";
import { objectPage } from "./objects/pages.js";
import { leavesOutMaxPorts, withPortLimits } from "./objects/port-limits.js";
import { whyUnannounced, wireObject } from "./objects/status.js";
import { warningsOf } from "./objects/warnings.js";
import { checkVipPrefixes } from "./objects/vip-prefixes.js";
import type { OperatorHandlers } from "./parts.js";
import { objectsFromWire } from "../../lib/documents/wire.js";
import { readPoint } from "./read-state.js";

const OBJECTS_MAX = 1_000;

export const applyObjects: OperatorHandlers["apply"] = async ({ replica, tenantShares }, request, call) => {
  const { config, env, state } = replica;
  const messages = checkCount(request.objects, "objects");
  const given = unique(objectsFromWire(messages)).map((object) => (request.create ? asNew(object) : object));
  checkVipPrefixes(given, config.vipPrefixes, state);
  checkMirrorTimes(given, state, env.clock.wallMs());
  await checkLevel(replica, given, call);
  checkFencedPools(given, replica);
  const level = levelOfClient(request.featureLevel, given);
  const isOlder = level < FEATURE_LEVEL_MAX;
  const tenant = call.identity?.tenant ?? null;
  const mayMissLevel = !state.has("portReserve") && messages.some(leavesOutMaxPorts);
  if (isOlder || mayMissLevel || tenant !== null) await readPoint(replica, false, budget(call));
  const kept = isOlder ? withLaterFields(given, messages, level, state) : { objects: given, warnings: [] };
  const { objects, warnings } = withPortLimits(kept.objects, messages, level, state);
  const store = async () => {
    const answer = await write(replica, objects, request, call);
    return { ...answer, warnings: [...kept.warnings, ...warnings, ...answer.warnings] };
  };
  const ofReplicas = replicaProblems(
    objects,
    replica.members().flatMap(({ apiAddress, raftAddress }) => [apiAddress, raftAddress]),
    state,
  );
  if (ofReplicas[0] !== undefined) throw problemsError(ofReplicas[0].code, ofReplicas);
  if (tenant === null) return store();
  const problems = [
    ...nameProblems(objects, config.dns?.zones ?? [], state),
    ...addressProblems(objects, config.vipPrefixes, state),
    ...tenantShares.problems({ tenant, objects }),
  ];
  if (problems[0] !== undefined) throw problemsError(problems[0].code, problems);
  if (!request.dryRun) tenantShares.useSession(tenant, checkOrigin(request.origin).session);
  return tenantShares.during({ tenant, objects }, store);
};

async function write(
  replica: ReplicaView,
  wanted: readonly ApplyObject[],
  request: ananta.v1.ApplyRequest,
  call: CallContext,
): Promise<ananta.v1.ApplyResponse.$Properties & { readonly warnings: string[] }> {
  const command: CommandOf<"apply-objects"> = { kind: "apply-objects", objects: wanted };
  if (request.dryRun) {
    const { index } = await readPoint(replica, false, budget(call));
    const { state } = replica;
    const problem = unreadable({ origin: null, command }, state.featureLevel);
    if (problem !== null) throw problem;
    throwIfRefused(state.check(command));
    const completed = state.withAddresses(wanted);
    return {
      outcomes: [],
      index,
      inForce: false,
      warnings: [...endedConnections(wanted, state), ...warningsOf(completed, state)],
      addresses: addressesOf(completed),
    };
  }
  const ended = endedConnections(wanted, replica.state); // before the change
  const { results, ...answer } = await change(replica, request, call, command);
  const completed = wanted.map((object, at) => withAddress(object, results[at]?.address));
  return {
    ...answer,
    warnings: [...ended, ...warningsOf(completed, replica.state)],
    addresses: addressesOf(completed),
  };
}

const addressesOf = (objects: readonly ApplyObject[]): ananta.v1.VipAddress.$Properties[] =>
  objects.flatMap((object) => {
    const address = addressOf(object);
    return address === null ? [] : { tenant: object.ref.tenant, name: object.ref.name, address };
  });

/**
 * Refuses fields that the cluster's feature level does not include. The state here may be outdated, so the current
 * level is read before a refusal.
 */
async function checkLevel(replica: ReplicaView, objects: readonly ApplyObject[], call: CallContext): Promise<void> {
  const { state } = replica;
  if (levelProblems(objects, state.featureLevel).length === 0) return;
  await readPoint(replica, false, budget(call));
  const problems = levelProblems(objects, state.featureLevel);
  if (problems.length > 0) throw levelError(problems);
}

export const deleteObjects: OperatorHandlers["delete"] = async ({ replica, tenantShares }, request, call) => {
  const command = deletionOf(request);
  const tenant = call.identity?.tenant ?? null;
  if (tenant !== null) {
    await readPoint(replica, false, budget(call));
    tenantShares.useSession(tenant, checkOrigin(request.origin).session);
  }
  const warnings = endedByDeletion(command.objects, replica.state); // before the change
  const { outcomes, index, inForce } = await change(replica, request, call, command);
  return { outcomes, index, inForce, warnings: [...warnings] };
};

export const checkDelete: OperatorHandlers["checkDelete"] = async ({ replica }, request, call) => {
  const command = deletionOf(request);
  const { index } = await readPoint(replica, false, budget(call));
  const { state } = replica;
  throwIfRefused(state.check(command));
  return { index, warnings: [...endedByDeletion(command.objects, state)] };
};

export const getObject: OperatorHandlers["get"] = async ({ replica }, request, call) => {
  const ref = refOf(request.ref ?? {}, "ref");
  const { index, ageMs } = await readPoint(replica, request.stale, budget(call));
  const own = call.identity?.tenant ?? null;
  const object =
    ref.kind === "AddressPool" && own !== null
      ? poolsSeenBy(own, replica.state).find((pool) => pool.ref.name === ref.name)
      : existingObject(replica.state, ref);
  if (object === undefined) throw notFound(ref);
  return { object: wireObject(object, replica.state, replica.muxSafeIndex.value), index, ageMs };
};

export function existingObject(state: ReplicaView["state"], ref: ObjectRef) {
  const object = state.object(ref);
  if (object !== null) return object;
  throw notFound(ref);
}

const notFound = ({ kind, name, tenant }: ObjectRef): AnantaError =>
  new AnantaError("NOT_FOUND", `${kind} "${name}" does not exist in tenant "${tenant}"`);

export const listObjects: OperatorHandlers["list"] = async ({ replica }, request, call) => {
  const kind = kindOf(request.kind, "kind");
  const selects = selectorOf(request.selector);
  const { index, ageMs } = await readPoint(replica, request.stale, budget(call));
  const tenant = request.tenant === "" ? null : request.tenant;
  const { state, muxSafeIndex } = replica;
  const own = call.identity?.tenant ?? null;
  const all = kind === "AddressPool" && own !== null ? poolsSeenBy(own, state) : state.objects(kind, tenant);
  const { objects, nextPage } = objectPage(
    all.filter(({ labels }) => selects(labels)),
    request.page,
    (object) => wireObject(object, state, muxSafeIndex.value),
    request.limit,
  );
  return { objects: [...objects], nextPage, index, ageMs };
};

async function change(
  replica: ReplicaView,
  request: Pick<ananta.v1.ApplyRequest.$Properties, "origin">,
  call: CallContext,
  command: CommandOf<"apply-objects" | "delete-objects">,
): Promise<{
  results: readonly ObjectOutcome[];
  outcomes: ananta.v1.Outcome.$Properties[];
  index: number;
  inForce: boolean;
}> {
  const expected = command.kind === "apply-objects" ? "objects-applied" : "objects-deleted";
  const { index, value, leftMs } = await commit(replica, request, call, command, expected);
  await replica.whenApplied(index, leftMs()).catch(() => undefined); // only in_force depends on it
  return {
    results: value.objects,
    outcomes: value.objects.map(({ ref, change: what, generation }) => ({ ...ref, change: what, generation })),
    index,
    inForce:
      (await whenInForce(replica, value.objects, leftMs())) &&
      value.objects.every(({ ref }) => whyUnannounced(replica.state.object(ref), replica.state) === null),
  };
}

function deletionOf(request: ananta.v1.DeleteRequest): CommandOf<"delete-objects"> {
  const objects = checkCount(request.refs, "refs").map((ref, position) => {
    const generation = ref.generation;
    return { ref: refOf(ref, `refs[${position}]`), expectedGeneration: generation === 0 ? null : generation };
  });
  return { kind: "delete-objects", objects };
}

export function kindOf(kind: string | null | undefined, where: string): ObjectKind {
  if (isKind(kind)) return kind;
  throw new AnantaError("INVALID_ARGUMENT", `${where}: "${kind ?? ""}" is not a kind; use ${KIND_WORDS}`);
}

export function refOf(ref: ananta.v1.ObjectRef.$Properties, where: string): ObjectRef {
  const kind = kindOf(ref.kind, `${where}.kind`);
  if ((ref.name ?? "") === "") throw new AnantaError("INVALID_ARGUMENT", `${where}.name: missing`);
  const name = checkName(ref.name, `${where}.name`);
  return { kind, tenant: kind === "Tenant" ? name : tenantOf(ref.tenant, `${where}.tenant`), name };
}

function checkCount<T>(items: readonly T[], where: string): readonly T[] {
  if (items.length < 1 || items.length > OBJECTS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `${where}: ${items.length} given; use 1 to ${OBJECTS_MAX}`);
  return items;
}

const asNew = (object: ApplyObject): ApplyObject => ({ ...object, expectedGeneration: object.expectedGeneration ?? 0 });

/** Checks that each object occurs only once in the request. */
function unique(objects: readonly ApplyObject[]): readonly ApplyObject[] {
  const seen = new Map<string, number>();
  objects.forEach(({ ref }, position) => {
    const key = `${ref.kind}/${ref.tenant}/${ref.name}`;
    const first = seen.get(key);
    if (first !== undefined) {
      const message = `objects[${position}]: ${ref.kind} "${ref.name}" is given twice; it is objects[${first}] already`;
      throw new AnantaError("INVALID_ARGUMENT", message, {
        problems: JSON.stringify([{ object: position, path: "metadata.name", message }]),
      });
    }
    seen.set(key, position);
  });
  return objects;
}
