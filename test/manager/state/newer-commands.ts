/**
 * Random commands that need the newest feature level, for random logs: mirror sessions, global endpoints, host drains,
 * chosen addresses, backends with identities.
 */
import type { IpAddress } from "../../../lib/core/brands.js";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import type { Random } from "../../../lib/core/random.js";
import type { ApplyObject, ObjectRef, ObjectSpec } from "../../../lib/objects/kinds.js";
import type { Command } from "../../../manager/state/commands/commands.js";
import type { GlobalEndpointSpec } from "../../../lib/objects/global-endpoint.js";
import type { StateMachine } from "../../../manager/state/state-machine.js";
import { NO_ADDRESS } from "../../../lib/objects/vip.js";
import { vipSpec } from "./specs.js";

const SESSIONS = ["s1", "s2", "s3"];
const ENDPOINTS = ["e1", "e2"];
const REGIONS = ["west", "east"];

/** Raises the level first. `machine` applies the log; it is only read. */
export function newerCommand(random: Random, machine: StateMachine): Command {
  if (machine.featureLevel < FEATURE_LEVEL_MAX) return { kind: "raise-level", level: FEATURE_LEVEL_MAX };
  const pick = <Item>(items: readonly Item[]): Item => items[random.below(items.length)] as Item;
  const tenant = "default";
  if (random.below(4) === 0) return addressCommand(pick);
  if (random.below(4) === 0 && machine.hosts().length > 0) return dipChange(machine, pick);
  const ref: ObjectRef =
    random.below(3) > 0
      ? { kind: "MirrorSession", tenant, name: pick(SESSIONS) }
      : { kind: "GlobalEndpoint", tenant, name: pick(ENDPOINTS) };
  switch (random.below(7)) {
    case 6:
      return random.below(2) === 0
        ? { kind: "remove-host", name: pick(machine.hosts())?.name ?? "none" }
        : { kind: "remove-mux", name: pick(machine.muxes())?.name ?? "none" };
    case 0:
      return { kind: "delete-objects", objects: [{ ref, expectedGeneration: null }] };
    case 1: {
      const name = pick(machine.hosts())?.name ?? "none";
      return random.below(2) === 0 ? { kind: "drain-host", name, reason: "random" } : { kind: "undrain-host", name };
    }
    case 2: {
      const results = REGIONS.map((endpoint) => {
        const passes = random.below(2) === 0;
        const reason = passes ? "" : pick(["refused", "timed out"]);
        return { tenant, name: pick(ENDPOINTS), endpoint, passes, reason, roundTripMs: random.below(40) };
      });
      return { kind: "report-endpoints", results };
    }
    default: {
      const object = ref.kind === "MirrorSession" ? mirrorSession(machine, pick) : globalEndpoint(pick);
      const applied: ApplyObject = { ref, labels: {}, expectedGeneration: null, object };
      return { kind: "apply-objects", objects: [applied] };
    }
  }
}

type Pick = <Item>(items: readonly Item[]) => Item;

/** Three Vips compete for two or three addresses. */
function addressCommand(pick: Pick): Command {
  const ref = { kind: "Vip", tenant: "default", name: pick(["chosen-1", "chosen-2", "chosen-3"]) } as const;
  if (pick([true, false, false])) return { kind: "delete-objects", objects: [{ ref, expectedGeneration: null }] };
  const addresses = [pick(["198.18.0.0/30", "198.18.0.2-198.18.0.4"])];
  const objects: readonly (readonly [ObjectRef, ObjectSpec])[] = [
    [ref, { kind: "Vip", spec: vipSpec({ address: NO_ADDRESS, rules: [], outbound: null }) }],
    [
      { kind: "AddressPool", tenant: "default", name: "default" },
      { kind: "AddressPool", spec: { addresses, tenants: [], automatic: true, restSeconds: pick([0, 300]) } },
    ],
  ];
  return {
    kind: "apply-objects",
    objects: objects.map(([named, object]) => ({ ref: named, labels: {}, expectedGeneration: null, object })),
  };
}

/** Usually of backends that hosts run. */
function mirrorSession(machine: StateMachine, pick: Pick): ObjectSpec {
  const hosted = machine.hosts().flatMap(({ dips }) => dips.flatMap((id) => machine.dip(id)?.address ?? []));
  const dips = [...hosted, "10.0.0.1" as IpAddress];
  const limits = { vni: pick([1, 2]), packetBytes: 65_535, packetsPerSecond: 20_000 };
  return {
    kind: "MirrorSession",
    spec: { dip: pick(dips), target: pick(dips), until: "2026-05-01T13:00:00Z", ...limits },
  };
}

function globalEndpoint(pick: Pick): ObjectSpec {
  const spec: GlobalEndpointSpec = {
    dnsName: pick(["a.example.com", "b.example.com"]),
    ttlSeconds: 60,
    routing: pick(["priority", "roundTrip"]),
    intervalSeconds: 10,
    toleratedFailures: 0,
    timeoutSeconds: 1,
    recoverySeconds: pick([0, 60]),
    allDown: "failOpen",
    checks: [],
    endpoints: REGIONS.map((name, at) => {
      const address = pick([`192.0.2.${at + 1}`, `${name}.example.net`]);
      return { name, address, priority: 100, weight: 100, adminState: "none", checks: [] };
    }),
  };
  return { kind: "GlobalEndpoint", spec };
}

/** Some backends of a host leave, and others take the addresses of its own or of other hosts' backends. */
function dipChange(machine: StateMachine, pick: <Item>(items: readonly Item[]) => Item): Command {
  const { hostId, name, bootId, declared } = pick(machine.hosts());
  const known = [...new Set([hostId, pick(machine.hosts()).hostId])].flatMap((id) => machine.host(id)?.dips ?? []);
  const wanted = known.flatMap((id) => {
    const { tenant, address } = machine.dip(id)!; // a host lists it
    const dip = { tenant, address, locator: machine.dipAt(tenant, address)?.locator ?? address };
    return pick([[dip], [dip], [{ ...dip, identity: pick(["a", "b"]) }], [{ ...dip, identity: "a", name: "n" }], []]);
  });
  const { removed, dips } = machine.dipChanges(hostId, wanted);
  const baseRevision = declared?.revision ?? 0;
  return { kind: "change-dips", name, bootId, baseRevision, revision: baseRevision + 1, removed, dips };
}
