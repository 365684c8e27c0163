/**
 * Creates the replicated state machine. Each entry is applied in this order: cluster time advances, expired sessions
 * and quarantines end, then the commands run in order. Nothing else changes the state.
 */
import { assert } from "../../lib/core/assert.js";
import { LEASE_MS } from "../../lib/core/lease-time.js";
import type { LogIndex, PoolId, VipId } from "../../lib/core/brands.js";
import { chooseAddresses } from "./addresses/choice.js";
import { addressUsage } from "./addresses/pools.js";
import { Problems } from "./apply/problems.js";
import type { ApplyContext } from "./apply/outcome.js";
import { applySubmitted } from "./apply/index.js";
import { mayDemote, settleActive, standbyHosts } from "./apply/active-members.js";
import { endDrains } from "./apply/drains.js";
import { hasHealthCheck } from "./apply/health.js";
import { dipChanges } from "./apply/host-dips.js";
import { checkHostEndpoints } from "./apply/host-endpoints.js";
import { checkObjectCommand } from "./apply/objects.js";
import { strandedRanges } from "./apply/orphans.js";
import { forgetUnusedDips, longFencedHosts } from "./apply/forget.js";
import { endClaims } from "./apply/claims.js";
import { endWithdrawals } from "./apply/withdrawals.js";
import { type CommandBatch, COMMANDS, decidesCarriers, levelAfter, levelOfCommandFormat } from "./commands/commands.js";
import { carrierRefusal, serverAddresses } from "./agentless-addresses.js";
import { ableHosts, settleCarriers } from "./carriers.js";
import { carriersOf, placesOf } from "./dip-table.js";
import { awaitsHealthChecks, hostsOf } from "./configuration.js";
import { behaviourOf } from "./kinds/index.js";
import { lentPorts } from "./snat/lent-ports.js";
import type { ObjectRef } from "../../lib/objects/kinds.js";
import { vipItems } from "./views/item-sources.js";
import { isChosen, leaseMsOf, missingRoute, poolItems, specInUse } from "./views/pool-items.js";
import { isHealthChecked } from "./views/health-check-items.js";
import { byNumber } from "./order.js";
import { awaitedHostCount, fencedPools, nextWaitEndMs, restoredPool } from "./restored-pools.js";
import type { Quarantine } from "./snat/port-space.js";
import type { AppliedBatch, CommandResult } from "./commands/results.js";
import { readSnapshot } from "./snapshot/snapshot-reader.js";
import { StateCapture, writeSnapshot } from "./snapshot/snapshot-writer.js";
import { listBlocks, listContests, listPage, listUsage, usageOf } from "./snat/listing.js";
import { portCeilings } from "./snat/ceiling.js";
import { reservesOf } from "./snat/reserves.js";
import { sharePage } from "./snat/share-listing.js";
import { digestOfBytes } from "./snapshot/state-digest.js";
import type { StateMachine } from "./state-machine.js";
import { type State, createState } from "./state.js";
import { isPool, isVip } from "./vip-map.js";
import { servingSets } from "./views/table-items.js";
import { memberDip } from "./pool-members.js";

/** State machine with access to its parts for the invariant checker. */
export interface InspectableStateMachine extends StateMachine {
  /** Returns the state, read-only. `restore` replaces it. */
  inspect(): State;
}

export function createStateMachine(): InspectableStateMachine {
  let state = createState();
  /** Completes the entry whose commands are applied but whose views are not yet updated; null: none. */
  let finish: (() => void) | null = null;
  const whole = (): State => {
    finish?.();
    assert(finish === null, "who asks for whole views gets them");
    return state;
  };
  let pending: { readonly state: State; readonly index: LogIndex; readonly value: Pending } | null = null;
  return {
    get appliedIndex() {
      return state.appliedIndex;
    },
    get clusterTimeMs() {
      return state.time.nowMs;
    },
    get clusterEpoch() {
      return state.site?.clusterEpoch ?? 0;
    },
    get featureLevel() {
      return state.featureLevel;
    },
    has: (feature) => state.has(feature),
    get site() {
      return state.site;
    },
    get isWhole() {
      return finish === null;
    },
    apply(batch, index) {
      const steps = this.applying(batch, index, () => undefined);
      for (;;) {
        const step = steps.next();
        if (step.done === true) return step.value;
      }
    },
    *applying(batch, index, finishNow) {
      assert(finish === null, "one entry after the other");
      finish = finishNow;
      try {
        return yield* applyBatch(state, batch, index);
      } finally {
        finish = null;
      }
    },
    check(command) {
      if (command.kind !== "apply-objects" && command.kind !== "delete-objects") return null;
      return checkObjectCommand({ state, index: state.appliedIndex, nowMs: state.time.nowMs, wallMs: 0 }, command);
    },
    checkHosts({ origin, command }) {
      if (command.kind !== "apply-objects") return null;
      if (origin !== null && state.sessions.decisionOn(origin).kind !== "execute") return null; // a retry: not executed
      const context = { state, index: state.appliedIndex, nowMs: state.time.nowMs, wallMs: 0 };
      // On a failure, run all checks, so that the operator sees every problem of the request.
      return checkHostEndpoints(context, command.objects) === null ? null : checkObjectCommand(context, command);
    },
    capture: () => new StateCapture(whole()),
    snapshot: () => writeSnapshot(new StateCapture(whole())),
    restore(chunks, index) {
      const steps = this.restoring(chunks, index);
      while (steps.next().done !== true) continue;
    },
    *restoring(chunks, index) {
      assert(finish === null, "a restore follows a whole entry");
      const restored = yield* readSnapshot(chunks);
      assert(restored.appliedIndex <= index, "a snapshot holds nothing beyond the index it is stored under");
      restored.regions.revision += state.regions.revision + 1;
      state = restored;
    },
    digest: () => digestOfBytes(writeSnapshot(new StateCapture(whole()))),
    muxItems: () => whole().projection.muxItems(),
    muxDigest: () => whole().projection.muxDigest(),
    captureMuxView() {
      const { projection, appliedIndex, images } = whole();
      return projection.captureMux(appliedIndex, images);
    },
    captureHostView(host) {
      const { projection, appliedIndex } = whole();
      return projection.captureHost(host, appliedIndex);
    },
    knownMuxDigest: () => whole().projection.knownMuxDigest(),
    hostItems: (host) => whole().projection.hostItems(host),
    hostDigest: (host) => whole().projection.hostDigest(host),
    object: (ref) => state.objects.get(ref),
    earlierGenerations(ref) {
      const object = state.objects.get(ref);
      return object === null ? [] : state.generations.of(object);
    },
    objectVersion(ref, generation) {
      const object = state.objects.get(ref);
      return object === null ? null : state.generations.version(object, generation);
    },
    objects: (kind, tenant) => state.objects.list(kind, tenant),
    get vipCount() {
      return state.objects.vipCount;
    },
    vip: (id) => state.objects.vipById(id),
    placed: (id) => state.placements.of(id),
    misfit: (id) => state.placements.misfit(id),
    missingRoute: (pool, host) => missingRoute(state, pool, host),
    vipAt: (address) => state.objects.vipAt(address),
    withAddresses: (objects) => chooseAddresses(state, objects, new Problems()),
    addressUsage: (pool) => addressUsage(state, pool),
    restingAddresses: () => state.addresses.rests,
    statusRevision: (kind) => behaviourOf(kind).statusRevision?.(state) ?? 0,
    globalEndpoints: () => state.objects.all("GlobalEndpoint"),
    globalEndpointNamed: (dnsName) => state.objects.globalEndpointNamed(dnsName),
    get regionRevision() {
      return state.regions.revision;
    },
    endpointHealth: (tenant, name, endpoint) => state.regions.get(tenant, name, endpoint),
    hosts() {
      const hidden = new Set(longFencedHosts(state));
      return hidden.size === 0 ? state.hosts.all() : state.hosts.all().filter((host) => !hidden.has(host));
    },
    host: (id) => state.hosts.get(id),
    hostByName: (name) => state.hosts.named(name),
    checkedMembersOf: (id) =>
      state.dips
        .onHost(state.hosts.get(id))
        .flatMap(({ dipId, pools }) =>
          [...pools].flatMap((poolId) => (hasHealthCheck(state, poolId) ? [{ poolId, dipId }] : [])),
        ),
    silentSinceMs: (id) => {
      const host = state.hosts.get(id);
      return host?.isExpired === true ? (host.silentSinceMs ?? state.hosts.silentSince.get(id) ?? null) : null;
    },
    dip: (id) => state.dips.get(id),
    dipAt: (tenant, address) => state.dips.find(tenant, address),
    memberDip({ ref, poolId }, member) {
      const backend = state.dips.find(ref.tenant, member.dip);
      return backend && memberDip(poolId, member, backend);
    },
    withPortDips: (ids) =>
      state.dips.withPortDips(ids).flatMap((dip) => [dip, ...carriersOf(dip)].map(({ dipId }) => dipId)),
    dipsOn: (host) => state.dips.onHost(host),
    hostsOfDip: (id) => placesOf(state.dips.must(id)).map(({ hostId }) => state.hosts.must(hostId)),
    carriers: (pool, id) => carriersOf(state.dips.must(id)).filter((dip) => isChosen(state, pool, pool.spec, dip)),
    ableHosts: (tenant, backend) => ableHosts(state, tenant, backend),
    addressRefusal: (tenant, address) => carrierRefusal(state, tenant, address, serverAddresses(state, true)),
    tenantsAt: (address) => state.dips.withAddress(address).flatMap((dip) => (dip.hostId === null ? [] : [dip.tenant])),
    dipChanges: (host, wanted) => dipChanges(state, host, wanted),
    dipAtLocator: (locator) => state.dips.atLocator(locator),
    muxItemsOf: (ref, view) => {
      const object = state.objects.get(ref);
      if (object === null) return [];
      return isVip(object) ? vipItems(state, object) : isPool(object) ? poolItems(state, object, view) : [];
    },
    objectsOfMuxKeys: (keys) => objectsOfMuxKeys(state, keys),
    memberHealth: (pool, dip) => state.health.get(pool, dip),
    memberUpSinceMs: (pool, dip) => state.health.upSinceMs(pool, dip),
    isHealthChecked: (pool, dip) => isHealthChecked(state, pool, state.dips.must(dip)),
    usersOf: (pool) => state.objects.usersOf(pool),
    activeMember: (pool) => state.actives.get(pool),
    leaseMs(poolId) {
      const pool = state.objects.poolById(poolId);
      const longestMs = state.actives.get(poolId)?.longestLeaseMs ?? LEASE_MS;
      return pool === null ? LEASE_MS : Math.min(longestMs, leaseMsOf(specInUse(pool)));
    },
    activeMembers: () =>
      state.actives.all().flatMap((record) => {
        const pool = state.objects.poolById(record.poolId);
        if (pool === null) return [];
        const { singleActive, commands } = specInUse(pool);
        const commandMs = commands && mayDemote(state, pool, record) ? commands.timeoutSeconds * 1_000 : 0;
        return { ...record, ref: pool.ref, isFenced: singleActive === "fenced", commandMs };
      }),
    lastRun: (pool, dip) => state.actives.runsOf(pool).find(({ dipId }) => dipId === dip),
    standbyHosts: (pool) => standbyHosts(state, pool),
    restoredPool: (pool) => restoredPool(state, pool),
    drainsOf: (pool) => state.drains.ofPool(pool),
    get withdrawnVips() {
      return state.withdrawals.count;
    },
    withdrawal: (vip) => state.withdrawals.get(vip),
    overloadBackoff: (vip) => state.backoffs.get(vip),
    muxes: () => state.muxes.all(),
    get servers() {
      return state.servers;
    },
    replicas: () => [...state.replicas.values()].sort((a, b) => a.nodeId - b.nodeId),
    unsettledEpoch: () => state.epoch.unsettled(state.site?.clusterEpoch ?? 0),
    fence: (host) => state.fences.get(host) ?? null,
    snatBlocks: (filter) => listBlocks(state, filter),
    snatPage: (filter, after) => listPage(state, filter, after),
    lentPorts: (spec, most) => lentPorts(state, spec, most),
    snatShares: (filter, after) => sharePage(state, filter, after),
    snatCeilings: (dip, protocol, enoughPorts) => portCeilings(state, dip, protocol, enoughPorts),
    snatReserves: (host) => reservesOf(state, host),
    snatContests: () => listContests(state),
    snatUsage: () => listUsage(state),
    snatUsageOf: (vip) => usageOf(state, vip),
    strandedRanges: () => strandedRanges(state),
    // Cached per entry: it is requested with every acknowledgement of a host, and needs a loop over all members of
    // pending pools.
    pendingActivation() {
      if (pending?.state !== state || pending.index !== state.appliedIndex)
        pending = { state, index: state.appliedIndex, value: pendingActivation(state) };
      return pending.value;
    },
    nextTickDueMs: (muxSafeIndex) => nextTickDueMs(state, muxSafeIndex),
    decisionOn: (origin) => state.sessions.decisionOn(origin),
    tenantWeight: (tenant) => state.objects.tenantSpec(tenant).weight,
    hasSession: (session) => state.sessions.has(session),
    inspect: () => state,
  };
}

/**
 * Number of commands applied in one step; a slow command takes a step of its own. Others (grants, releases) take about
 * 50 us each.
 */
const COMMANDS_PER_STEP = 64;

/**
 * Applies the commands, then updates the views that depend on them. Only then the entry counts as applied. A command is
 * never split.
 */
function* applyBatch(state: State, batch: CommandBatch, index: LogIndex): Generator<void, AppliedBatch> {
  assert(index > state.appliedIndex, "entries are applied once and in order");
  assert(
    levelOfCommandFormat(batch.formatVersion) <= levelAfter(batch.commands, state.featureLevel),
    "the first entry of a feature level is the one that raises it",
  );
  const nextDipId = state.dips.nextId;
  const awaitedHosts = awaitedHostCount(state);
  state.time.advanceTo(batch.clusterTimeMs);
  const nowMs = state.time.nowMs;
  state.sessions.expire(nowMs);
  state.epoch.advance(nowMs);
  for (const quarantine of state.snat.endQuarantines(nowMs, batch.muxSafeIndex, state.muxes.everJoined))
    quarantineEnded(state, quarantine);
  endWithdrawals(state, nowMs);
  state.backoffs.forget(nowMs);
  state.addresses.endRests(nowMs);
  endDrains(state, nowMs);
  endClaims(state, nowMs);
  const context: ApplyContext = { state, index, nowMs, wallMs: batch.wallMs };
  const results: CommandResult[] = [];
  for (const [at, submitted] of batch.commands.entries()) {
    if (at > 0 && (COMMANDS.rowOf(submitted.command).isLong === true || at % COMMANDS_PER_STEP === 0)) yield;
    results.push(applySubmitted(context, submitted));
  }
  if (batch.commands.some(({ command }) => decidesCarriers(command))) settleCarriers(state, index);
  if (awaitedHostCount(state) !== awaitedHosts)
    for (const id of fencedPools(state)) {
      settleActive(state, id, index);
      yield;
    }
  // Pools are updated once for all commands, because hosts that register together mostly share their pools.
  yield* settling(state, index);
  const ended = state.snat.takeEnded();
  forgetUnusedDips(state, nextDipId, ended);
  state.appliedIndex = index;
  return { index, results, ...state.projection.takeChanges(), ended };
}

/** Sends MUXes the rules that waited for these ranges to leave quarantine. Frees the spaces of a deleted VIP. */
function quarantineEnded(state: State, { space, range, count }: Quarantine): void {
  const vip = state.objects.vipAt(space.vip);
  if (vip === null) {
    state.snat.closeIfEmpty(space.vip);
    return;
  }
  for (let at = range; at < range + count; at++) {
    if (!space.isWanted(at)) continue;
    state.projection.vipChanged(vip.vipId);
    return;
  }
}

/** Parses keys such as "vip/3", "rule/3/6/80", "nat/3/6/50001", "pool/2" and "dip/7"; see `muxItemKey`. */
function objectsOfMuxKeys({ objects, dips }: State, keys: Iterable<string>): readonly ObjectRef[] {
  const moved = new Set<number>();
  const vips = new Set<VipId>();
  const pools = new Set<PoolId>();
  for (const key of keys) {
    const [kind = "", id = ""] = key.split("/", 2);
    if (kind === "dip") moved.add(Number(id));
    else if (kind === "pool") pools.add(Number(id) as PoolId);
    else if (kind === "vip" || kind === "rule" || kind === "nat") vips.add(Number(id) as VipId);
  }
  const mirrors = moved.size === 0 ? [] : objects.sorted("MirrorSession");
  return [
    ...[...vips].flatMap((id) => objects.vipById(id)?.ref ?? []),
    ...[...pools].flatMap((id) => objects.poolById(id)?.ref ?? []),
    ...mirrors.flatMap(({ ref, spec }) =>
      [spec.dip, spec.target].some((dip) => moved.has(dips.find(ref.tenant, dip)?.dipId ?? 0)) ? ref : [],
    ),
  ];
}

type Pending = ReturnType<StateMachine["pendingActivation"]>;

function pendingActivation(state: State): Pending {
  const pending = state.objects.pendingObjects();
  if (pending.length === 0) return null;
  const hosts = new Set(pending.flatMap((object) => hostsOf(state, object)));
  const indexes = pending.map((object) => object.updatedIndex);
  const fromIndex = Math.min(...indexes) as LogIndex;
  const upToIndex = Math.max(...indexes) as LogIndex;
  const unchecked = pending
    .filter((object) => awaitsHealthChecks(state, object))
    .map((object) => object.updatedIndex - 1);
  const checkedIndex = Math.min(upToIndex, ...unchecked) as LogIndex;
  return { fromIndex, upToIndex, hosts: [...hosts].sort(byNumber), checkedIndex };
}

function nextTickDueMs(state: State, muxSafeIndex: LogIndex | undefined): number | null {
  const resting = state.snat.quarantines.peek();
  const mayEnd =
    resting !== null && (muxSafeIndex === undefined || !state.muxes.everJoined || muxSafeIndex >= resting.releaseIndex);
  const due = Math.min(
    mayEnd ? resting.endMs : Infinity,
    state.sessions.nextExpiryMs() ?? Infinity,
    state.withdrawals.nextEndMs() ?? Infinity,
    state.backoffs.nextMs() ?? Infinity,
    state.addresses.nextEndMs() ?? Infinity,
    state.drains.nextDueMs() ?? Infinity,
    state.epoch.nextDueMs() ?? Infinity,
    nextWaitEndMs(state) ?? Infinity,
    state.snat.nextClaimEndMs() ?? Infinity,
  );
  return due === Infinity ? null : due;
}

/**
 * Updates placements, active members, history and views after commands have marked what they changed. The views come
 * last, because they read the others.
 *
 * Runs in steps, because an entry may have marked thousands of DIPs.
 */
function* settling(state: State, index: LogIndex): Generator<void, void> {
  yield* state.projection.placing();
  for (const id of state.projection.markedPools()) {
    const pool = state.objects.poolById(id);
    settleActive(state, id, index);
    if (pool === null) state.tables.remove(id);
    else state.tables.note(id, servingSets(state, pool));
    yield;
  }
  yield* state.projection.flushing();
}
