/**
 * [pure] The BackendPool and the Vip that `ananta expose` writes. It only adds to stored objects, and changes only what
 * the command line names. So weights, probes and other ports stay when it runs again.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { listed } from "../../lib/core/listed.js";
import { given } from "../../lib/core/present.js";
import type { BackendPoolSpec } from "../../lib/objects/backend-pool.js";
import type { ApplyObject, ObjectRef } from "../../lib/objects/kinds.js";
import type { VipRule, VipSpec } from "../../lib/objects/vip.js";
import { objectOf, poolSpecIn, vipSpecIn } from "../objects/written.js";
import { UsageError } from "../terminal/exit-codes.js";
import type { ExposedPort } from "./ports.js";

export interface Exposure {
  readonly vip: ObjectRef;
  readonly ports: readonly ExposedPort[];
  readonly isOutbound: boolean;
  /** Fields of the Vip that are given. */
  readonly fields: { readonly address?: string; readonly addressPool?: string };
  /** "tcp", "none" or the path of an HTTP probe; null: not given. */
  readonly probe: string | null;
}

/** A service that has stopped gets no new connections after 2 to 3 s. */
const PROBE_TIMES = { intervalSeconds: 1, timeoutSeconds: 1 };

export const serves = (rule: VipRule, { protocol, port }: ExposedPort): boolean =>
  rule.port === port && (rule.protocol === protocol || rule.protocol === "tcp_udp");

/** Pool for a command without `--pool`: that of the ports, else that of the whole Vip, else one of the Vip's name. */
export function defaultPool({ vip, ports }: Exposure, spec: VipSpec | null): string {
  const rules = spec?.rules ?? [];
  const ofPorts = new Set(rules.filter((rule) => ports.some((port) => serves(rule, port))).map(({ pool }) => pool));
  if (ofPorts.size > 1)
    throw new UsageError(`these ports lead to the pools ${listed([...ofPorts])}; choose one with --pool`);
  const ofVip = new Set([...rules.map(({ pool }) => pool), ...(spec?.outbound?.pools ?? [])]);
  const [name = vip.name] = ofPorts.size === 1 ? ofPorts : ofVip.size === 1 ? ofVip : [];
  return name;
}

export function exposedVip(exposure: Exposure, stored: ApplyObject | null, pool: string): ApplyObject {
  const spec = vipSpecIn(stored);
  const old = spec?.rules ?? [];
  const rules = old.map((rule) => {
    const port = exposure.ports.find((one) => serves(rule, one));
    return port === undefined ? rule : { ...rule, pool, ...given({ backendPort: port.backendPort }) };
  });
  const added = exposure.ports
    .filter((port) => !old.some((rule) => serves(rule, port)))
    .map(({ protocol, port, backendPort }) => {
      return { name: `${protocol}-${port}`, protocol, port, pool, ...given({ backendPort }) };
    });
  const outbound = exposure.isOutbound
    ? { ...spec?.outbound, pools: [...new Set([...(spec?.outbound?.pools ?? []), pool])] }
    : spec?.outbound;
  return objectOf(exposure.vip, stored, { ...spec, ...exposure.fields, rules: [...rules, ...added], outbound });
}

/** `dips`: the machines of `--to`; null: not given. `vip` is the Vip after the change. */
export function exposedPool(
  exposure: Exposure,
  { ref, stored }: { readonly ref: ObjectRef; readonly stored: ApplyObject | null },
  dips: readonly IpAddress[] | null,
  vip: ApplyObject,
): ApplyObject {
  const spec = poolSpecIn(stored);
  if (spec === null && dips === null)
    throw new UsageError(`there is no pool "${ref.name}" yet; name its machines with --to`);
  const old = spec?.members ?? [];
  const wanted = new Set(dips);
  const others = old.filter(({ dip }) => !wanted.delete(dip)).map(({ dip }) => dip);
  if (dips !== null && others.length > 0)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `pool "${ref.name}" also has ${listed(others)}; leave out --to, use ananta pool remove, or name a new pool with --pool`,
    );
  const members = [...old, ...[...wanted].map((dip) => ({ dip }))];
  const rules = vipSpecIn(vip)?.rules.filter(({ pool }) => pool === ref.name) ?? [];
  return objectOf(ref, stored, { ...spec, members, probe: probeOf(exposure.probe, spec, rules) });
}

/** A new pool gets a TCP probe if it serves TCP. A probe of UDP would have to know the service's requests. */
function probeOf(wanted: string | null, pool: BackendPoolSpec | null, rules: readonly VipRule[]): object | null {
  if (wanted === null && pool !== null) return pool.probe;
  const tcp = rules.find(({ protocol }) => protocol === "tcp" || protocol === "tcp_udp");
  if (wanted === "none" || (wanted === null && tcp === undefined)) return null;
  if (tcp === undefined) throw new UsageError("--probe needs a TCP port; ananta edit sets other probes");
  // Without a port of its own, a probe follows the first rule of the pool.
  const before = pool?.probe ?? { ...PROBE_TIMES, port: tcp === rules[0] ? 0 : tcp.backendPort };
  return { ...before, ...(wanted?.startsWith("/") ? { protocol: "http", path: wanted } : { protocol: "tcp" }) };
}
