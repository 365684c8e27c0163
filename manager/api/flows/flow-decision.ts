/**
 * [pure] Computes what a MUX does with the first packet of an unknown flow, as steps with the names in the
 * configuration. It uses the replicated state, and the same hash, table and order of look-ups as every MUX.
 */
import type { DipId } from "../../../lib/core/brands.js";
import { PORTS_PER_RANGE } from "../../../lib/core/ports.js";
import {
  DISTRIBUTION_FIVE_TUPLE,
  type Distribution,
  FlowHasher,
  distributionPorts,
  distributionProtocol,
} from "../../../lib/dataplane/flow-hash.js";
import { buildMaglevTable, maglevMember, maglevSize } from "../../../lib/dataplane/maglev.js";
import type { Dispatch, MuxItem, MuxPoolItem, MuxRuleItem } from "../../../lib/dataplane/mux-items.js";
import {
  ALL_PORTS_RULE,
  EXACT_RULE,
  INBOUND_NAT,
  kindOf,
  ownerOfPort,
  type PortTables,
  SNAT_RANGE,
  targetOf,
} from "../../../lib/dataplane/port-owner.js";
import { countOf, servingMembers } from "../../../lib/dataplane/serving-members.js";
import { hasPort } from "../../../lib/core/rule-ports.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import type { FiveTuple } from "../../../lib/packet/five-tuple.js";
import { createPacketHeader } from "../../../lib/packet/header.js";
import type { AnyStoredObject, VipObject } from "../../state/objects.js";
import { protocolsOf, type VipRule } from "../../../lib/objects/vip.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isPool, isVip } from "../../state/vip-map.js";
import { natTarget } from "./served-ports.js";
import { protocolName } from "../../state/snat/port-ranges.js";

export interface FlowTuple extends FiveTuple {
  readonly protocol: 6 | 17;
}

export interface Step {
  /** Kind of the step, such as "vip", "rule", "inbound-nat", "snat-range", "hash", "dip", "balance" or "host". */
  readonly what: string;
  readonly found: string;
}

export interface FlowDecision {
  readonly steps: readonly Step[];
  /** DIP that gets the flow; null: its packets are dropped. */
  readonly dipId: DipId | null;
  /** Present if a MUX may choose another member, by load, affinity or other state that only MUXes have. */
  readonly isDispatched?: true;
}

/** Builds the port look-up tables of one VIP. A rule is identified by its index in `rules`. */
function portTables(
  state: StateMachine,
  vip: VipObject,
  items: readonly MuxItem[],
  rules: readonly MuxRuleItem[],
): PortTables {
  const nats = items.filter((item) => item.kind === "nat");
  const isAt = (protocol: number, port: number) => (item: Pick<MuxRuleItem, "protocol" | "port">) =>
    item.protocol === protocol && item.port === port;
  const ofRange = (protocol: 6 | 17, range: number): number =>
    state
      .snatBlocks({ vip: vip.spec.address, protocol })
      .find((block) => block.state === "owned" && range >= block.range && range < block.range + block.count)?.dip
      .dipId ?? 0;
  return {
    rules: { find: (_, protocol, port) => rules.findIndex(isAt(protocol, port)) },
    nats: { find: (_, protocol, port) => nats.find(isAt(protocol, port))?.dipId ?? 0 },
    snat: { find: (_, protocol, port) => ofRange(protocol as 6 | 17, Math.floor(port / PORTS_PER_RANGE)) },
  };
}

export function decideFlow(state: StateMachine, flow: FlowTuple): FlowDecision {
  const steps: Step[] = [];
  const step = (what: string, found: string): void => void steps.push({ what, found });
  const end = (dipId: DipId | null): FlowDecision => ({ steps, dipId });
  const dipText = (id: DipId): string => state.dip(id)?.address ?? "a removed DIP";

  const vip = vipAt(state, flow.destination);
  const items = vip === null ? [] : state.muxItemsOf(vip.ref);
  const shown = items.find((item) => item.kind === "vip");
  if (vip === null || shown?.kind !== "vip") {
    const pending = vip === null ? "is not a VIP" : `is Vip ${nameOf(vip)}, which no MUX uses yet`;
    step("vip", `${flow.destination} ${pending}: the packet is dropped, or reaches no MUX`);
    return end(null);
  }
  step("vip", `${flow.destination} is Vip ${nameOf(vip)}, ${announcementText(state, vip, shown.announced)}`);
  const live = state.muxes().filter((mux) => mux.state === "live");
  const names = live.map(({ name }) => name).join(", ");
  step("router", `spreads flows over ${live.length} live MUXes by its own hash (ECMP): ${names || "none"}`);

  const rules = items.filter((item) => item.kind === "rule");
  const owner = ownerOfPort(portTables(state, vip, items, rules), shown.vipId, flow.protocol, flow.destinationPort);
  const portText = `${protocolName(flow.protocol)} port ${flow.destinationPort}`;
  if (kindOf(owner) === EXACT_RULE) return byRule(rules[targetOf(owner)]!); // the target indexes `rules`
  step("rule", `none has ${portText}`);
  const dipId = targetOf(owner) as DipId;
  if (kindOf(owner) === INBOUND_NAT) {
    const name = natTarget(vip, vip.active?.inboundNat ?? [], flow)?.rule.name ?? "";
    step("inbound-nat", `"${name}": ${portText} belongs to ${dipText(dipId)}`);
    return end(dipId);
  }
  const first = flow.destinationPort - (flow.destinationPort % PORTS_PER_RANGE);
  const ports = `${first}-${first + PORTS_PER_RANGE - 1}`;
  if (kindOf(owner) === SNAT_RANGE) {
    step("snat-range", `ports ${ports} belong to ${dipText(dipId)}: an answer to a flow that it opened`);
    return end(dipId);
  }
  step("snat-range", `ports ${ports} have no owner`);
  if (kindOf(owner) === ALL_PORTS_RULE) return byRule(rules[targetOf(owner)]!);
  step("drop", `nothing of the VIP takes ${portText}: the packet is ${shown.answers?.rejects ? "refused" : "dropped"}`);
  return end(null);

  function byRule(rule: MuxRuleItem): FlowDecision {
    const written = vip?.active?.rules.find((one) => isWritten(one, rule));
    const pool = state
      .objects("BackendPool", vip?.ref.tenant ?? null)
      .find((one) => isPool(one) && one.poolId === rule.poolId);
    const item = (pool === undefined ? [] : state.muxItemsOf(pool.ref)).find((one: MuxItem) => one.kind === "pool");
    if (pool === undefined || item?.kind !== "pool" || state.site === null) {
      step("rule", `"${written?.name ?? ""}": its pool is not in use yet`);
      return end(null);
    }
    const serving = servingMembers(item);
    step(
      "rule",
      `"${written?.name ?? ""}" takes ${rule.port === 0 ? "every other port" : portText}, pool ${pool.ref.name}`,
    );
    step("pool", poolText(pool, item, countOf(serving)));
    const distribution = rule.distribution ?? DISTRIBUTION_FIVE_TUPLE;
    const hash = hashOf(state.site.hashKey, flow, distribution);
    const size = maglevSize(item.maxMembers);
    const dipId = maglevMember(buildMaglevTable(size, serving), hash) as DipId;
    if (dipId === 0) {
      step("dip", "no member takes new flows: the packet is dropped");
      return end(null);
    }
    step(
      "hash",
      `${hashText(hash)} of ${DISTRIBUTION_TEXT[distribution]} -> slot ${hash % size} of ${size}, on every MUX`,
    );
    step("dip", `${dipText(dipId)} owns the slot`);
    const isSticky = item.affinitySeconds !== undefined && distribution !== DISTRIBUTION_FIVE_TUPLE;
    if (isSticky)
      step("affinity", `a client that another member has served in the last ${item.affinitySeconds} s stays there`);
    const dispatch = rule.byHash ? undefined : item.dispatch;
    if (dispatch === undefined || rule.protocol !== 6 || rule.port === 0 || countOf(serving) < 2)
      return isSticky ? { ...end(dipId), isDispatched: true } : end(dipId);
    if (dispatch.leastConnections && distribution === DISTRIBUTION_FIVE_TUPLE)
      step("balance", "among it and up to three owners of the next slots, the MUX takes the least loaded");
    const hasLimits = isPool(pool) && pool.active?.members.some(({ maxConnections }) => maxConnections) === true;
    const obstacles = obstaclesOf(dispatch, hasLimits);
    if (obstacles.length > 0) step("dispatch", `another member may get it if that one ${obstacles.join(", or ")}`);
    return { ...end(dipId), isDispatched: true };
  }
}

/** Reasons for which a MUX may skip the member that it selected first. */
const obstaclesOf = ({ redispatch, slowStartSeconds }: Dispatch, hasLimits: boolean): readonly string[] => [
  ...(redispatch ? ["refuses it or does not answer"] : []),
  ...(hasLimits ? ["is full"] : []),
  ...(slowStartSeconds ? [`came up less than ${slowStartSeconds} s ago`] : []),
];

const nameOf = ({ ref }: Pick<AnyStoredObject, "ref">): string => `${ref.tenant}/${ref.name}`;
/** Hash in the format of the MUXes. */
const hashText = (hash: number): string => `0x${hash.toString(16).padStart(8, "0")}`;

const DISTRIBUTION_TEXT: Readonly<Record<Distribution, string>> = {
  0: "the five-tuple",
  1: "client address, VIP and protocol",
  2: "client address and VIP",
};

export function vipAt(state: StateMachine, address: string): VipObject | null {
  const found = state.objects("Vip", null).find((object) => isVip(object) && object.spec.address === address);
  return found !== undefined && isVip(found) ? found : null;
}

function announcementText(state: StateMachine, vip: VipObject, announced: boolean): string {
  if (announced) return "announced by every live MUX";
  const withdrawal = state.withdrawal(vip.vipId);
  if (withdrawal !== null) return `withdrawn: ${withdrawal.reason}`;
  return vip.deleting ? "being deleted" : "not announced: adminState is down";
}

const isWritten = (rule: VipRule, item: MuxRuleItem): boolean =>
  hasPort(rule, item.port) && protocolsOf(rule.protocol).includes(item.protocol);

function poolText(pool: AnyStoredObject, item: MuxPoolItem, serving: number): string {
  const written = isPool(pool) ? (pool.active?.members.length ?? 0) : 0;
  const withoutHost = written - countOf(item.members);
  const without = withoutHost > 0 ? `, ${withoutHost} without a host` : "";
  return `${nameOf(pool)}: ${serving} of ${written} members take new flows${without}`;
}

function hashOf(hashKey: string, flow: FlowTuple, distribution: Distribution): number {
  const key = Uint8Array.from({ length: 8 }, (_, at) => parseInt(hashKey.slice(at * 2, at * 2 + 2), 16));
  const header = createPacketHeader();
  const source = addressWords(flow.source) ?? new Int32Array(4);
  const destination = addressWords(flow.destination) ?? new Int32Array(4);
  [header.source0, header.source1, header.source2, header.source3] = wordsOf(source);
  [header.destination0, header.destination1, header.destination2, header.destination3] = wordsOf(destination);
  const ports = distributionPorts((flow.sourcePort << 16) | flow.destinationPort, distribution);
  const protocol = distributionProtocol(flow.protocol, distribution);
  return new FlowHasher(key).header(header, ports, protocol, distribution) >>> 0;
}

const wordsOf = (words: Int32Array): readonly [number, number, number, number] => [
  words[0] ?? 0,
  words[1] ?? 0,
  words[2] ?? 0,
  words[3] ?? 0,
];
