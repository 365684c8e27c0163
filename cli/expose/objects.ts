/**
 * [pure] The BackendPool and the Vip that `ananta expose` writes. It only adds to stored objects, and changes only what
 * the command line names. So a rerun preserves weights, health checks and other ports.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { listed } from "../../lib/core/listed.js";
import { given } from "../../lib/core/present.js";
import { AFFINITY_SECONDS, type BackendPoolSpec, type PoolMember } from "../../lib/objects/backend-pool.js";
import type { ApplyObject, ObjectRef } from "../../lib/objects/kinds.js";
import type { MemberCommands } from "../../lib/objects/member-commands.js";
import type { VipRule, VipSpec } from "../../lib/objects/vip.js";
import { memberName, namerOf } from "../../lib/objects/member-names.js";
import { objectOf, poolSpecIn, vipSpecIn } from "../objects/written.js";
import { UsageError } from "../terminal/exit-codes.js";
import { type Balancing, canCountConnections } from "./balancing.js";
import { type ExposedPort, isSeveral } from "./ports.js";
import { exposedHealthCheck } from "./health-check.js";
import type { StatedHealthCheck } from "./health-check-url.js";

export interface Exposure {
  readonly vip: ObjectRef;
  readonly ports: readonly ExposedPort[];
  readonly isOutbound: boolean;
  /** Fields of the Vip that are given. */
  readonly fields: { readonly address?: string; readonly addressPool?: string };
  /** Health check from `--probe`; null: not given. */
  readonly probe: StatedHealthCheck | "none" | null;
  /** `singleActive` mode from `--primary`. True: keep the stored mode, else "available". False: not given. */
  readonly primary: NonNullable<BackendPoolSpec["singleActive"]> | boolean;
  /** Those fields of the pool's `commands` that are given. */
  readonly commands?: Partial<MemberCommands>;
  readonly balancing: Balancing;
  /** Whether the command line asks for client affinity; null: not given. */
  readonly affinity: boolean | null;
  /** Value of `--affinity-timeout`; absent: not given. */
  readonly affinitySeconds?: number;
  readonly carriers?: readonly string[];
}

interface PoolChange {
  readonly ref: ObjectRef;
  readonly stored: ApplyObject | null;
  /** The backends of `--to`; null: not given. */
  readonly dips: readonly { readonly dip: IpAddress; readonly port?: number }[] | null;
  /** The Vip after the change. */
  readonly vip: ApplyObject;
  readonly featureLevel: number;
  /** With `--agentless`: the addresses that agents run. All other members become agentless. */
  readonly hosted?: ReadonlySet<string> | undefined;
}

export const serves = (rule: VipRule, { protocol, port }: ExposedPort): boolean =>
  rule.port === port && (rule.protocol === protocol || rule.protocol === "tcp_udp");

/** Pool used without `--pool`: that of the ports' rules, else the Vip's only pool, else the Vip's name. */
export function defaultPool({ vip, ports }: Exposure, spec: VipSpec | null): string {
  const rules = spec?.rules ?? [];
  const ofPorts = new Set(rules.filter((rule) => ports.some((port) => serves(rule, port))).map(({ pool }) => pool));
  if (ofPorts.size > 1)
    throw new UsageError(`these ports lead to the pools ${listed([...ofPorts])}; choose one with --pool`);
  const ofVip = new Set([...rules.map(({ pool }) => pool), ...(spec?.outbound?.pools ?? [])]);
  const [name = vip.name] = ofPorts.size === 1 ? ofPorts : ofVip.size === 1 ? ofVip : [];
  return name;
}

/** The rules of a Vip with the exposed ports. A range replaces the one that begins at the same port. */
function exposedRules({ ports, affinity }: Exposure, old: readonly VipRule[], pool: string): readonly object[] {
  const kept = old.map((rule) => {
    const port = ports.find((one) => serves(rule, one));
    return port === undefined
      ? rule
      : { ...rule, pool, ...given({ backendPort: port.backendPort, endPort: port.endPort }) };
  });
  const ofPool = kept.filter((rule) => rule.pool === pool);
  const inherited = ofPool.length > 0 && ofPool.every(({ distribution }) => distribution === "clientIp");
  const added = ports
    .filter((port) => !old.some((rule) => serves(rule, port)))
    .map(({ protocol, port, endPort, backendPort }) => {
      const optional = given({ endPort, backendPort, distribution: inherited ? "clientIp" : null });
      return { name: protocol === "all" ? "all" : `${protocol}-${port}`, protocol, port, pool, ...optional };
    });
  // FTP and SIP negotiate a port of the range on a control connection, so ranges default to client affinity.
  const wanted =
    affinity ?? (ports.some(isSeveral) && !old.some((rule) => rule.pool === pool && isSeveral(rule)) ? true : null);
  const distribution = wanted ? "clientIp" : "fiveTuple";
  return [...kept, ...added].map((rule) => (wanted !== null && rule.pool === pool ? { ...rule, distribution } : rule));
}

export function exposedVip(exposure: Exposure, stored: ApplyObject | null, pool: string, level: number): ApplyObject {
  const spec = vipSpecIn(stored);
  const rules = exposedRules(exposure, spec?.rules ?? [], pool);
  const refuses =
    level >= LEVEL_OF.vipAnswers && exposure.ports.length > 0 && exposure.ports.every(({ port }) => port > 0);
  const base = spec ?? (refuses ? { closedPorts: "reject" } : {});
  const outbound = exposure.isOutbound
    ? { ...spec?.outbound, pools: [...new Set([...(spec?.outbound?.pools ?? []), pool])] }
    : spec?.outbound;
  return objectOf(exposure.vip, stored, { ...base, ...exposure.fields, rules, outbound });
}

/** Returns the Vip with the rules of `model` merged in by name. A new Vip copies all but the address fields. */
export function vipLike({ vip, fields }: Exposure, stored: ApplyObject | null, model: VipSpec): ApplyObject {
  const spec = vipSpecIn(stored);
  const modelOf = (rule: VipRule) => model.rules.find(({ name }) => name === rule.name);
  const kept = (spec?.rules ?? []).map((rule) => modelOf(rule) ?? rule);
  const rules = [...kept, ...model.rules.filter((rule) => !kept.includes(rule))];
  const base = spec ?? { ...model, address: undefined, addressPool: undefined };
  return objectOf(vip, stored, { ...base, ...fields, rules });
}

export function exposedPool(
  exposure: Exposure,
  { ref, stored, dips, vip, featureLevel, hosted }: PoolChange,
): ApplyObject {
  const spec = poolSpecIn(stored);
  if (spec === null && dips === null)
    throw new UsageError(`there is no pool "${ref.name}" yet; name its backends with --to`);
  const old = spec?.members ?? [];
  const named = new Map(dips?.map((one) => [memberName(one), one]));
  const namesOf = (member: PoolMember): readonly string[] => [memberName(member), member.dip];
  const others = old.filter((member) => !namesOf(member).some((name) => named.has(name))).map(namerOf(old, dips ?? []));
  if (dips !== null && others.length > 0)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `pool "${ref.name}" also has ${listed(others)}; leave out --to, use ananta pool remove, or name a new pool with --pool`,
    );
  const { maxConnections, ...stated } = exposure.balancing;
  const present = new Set(old.flatMap(namesOf));
  const added = [...named].flatMap(([name, member]) => (present.has(name) ? [] : member));
  const members = [...old, ...added].map((member) => ({
    ...member,
    ...given({ maxConnections, agentless: hosted?.has(member.dip) === false || undefined }),
  }));
  const getsCarriers = members.some(({ agentless }) => agentless) && !old.some(({ agentless }) => agentless);
  const rules = vipSpecIn(vip)?.rules.filter((rule) => rule.pool === ref.name && !isSeveral(rule)) ?? [];
  const probe = exposedHealthCheck(exposure, { pool: spec, rules, members, featureLevel, getsCarriers });
  const base = spec ?? (canCountConnections(rules, featureLevel) ? { balance: "leastConnections" } : {});
  return objectOf(ref, stored, {
    ...base,
    members,
    probe,
    ...primaryFields(exposure, spec),
    ...stated,
    ...given({ affinitySeconds: affinitySecondsOf(exposure, spec, featureLevel), carriers: exposure.carriers }),
  });
}

/** Returns the new `affinitySeconds`; null: unchanged. A pool with one active member needs no affinity. */
function affinitySecondsOf(exposure: Exposure, pool: BackendPoolSpec | null, featureLevel: number): number | null {
  const { affinity, affinitySeconds, primary } = exposure;
  if (affinitySeconds !== undefined) return affinitySeconds;
  if (affinity === false || primary !== false || pool?.singleActive !== undefined)
    return pool?.affinitySeconds ? 0 : null;
  const getsDefault = affinity === true && featureLevel >= LEVEL_OF.stickyClients && !pool?.affinitySeconds;
  return getsDefault ? AFFINITY_SECONDS.usual : null;
}

/** Pool fields for `--primary`. They keep writes from replicas: no fail-open, and a former primary's clients reset. */
function primaryFields({ primary, commands = {} }: Exposure, pool: BackendPoolSpec | null): object {
  if (primary === false) return {};
  const singleActive = primary === true ? (pool?.singleActive ?? "available") : primary;
  const stated = Object.keys(commands).length > 0 ? { commands: { ...pool?.commands, ...commands } } : {};
  return { singleActive, allDown: "reject", tcpOnDown: "reset", balance: "hash", ...stated };
}
