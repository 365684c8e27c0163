/**
 * Operators change objects that are in use. For every field: what happens to open connections, whether new ones work at
 * once, and whether both survive the death of a MUX and a restart of a Host Agent. The test fails when a new field has
 * no row.
 */
import { describe, expect, it } from "vitest";
import type { HostSettings } from "../../../agent/health/host-settings.js";
import { SERVER_PORT } from "../../../sandbox/site.js";
import type { Port } from "../../../lib/core/brands.js";
import { identityEcho, IdentityServer } from "../../../sandbox/endpoints/identity-server.js";
import { describeField, type Field } from "../../../lib/documents/schema-fields.js";
import { SCHEMAS } from "../../../lib/documents/schema.js";
import { WholeSite } from "../whole-site.js";
import { changed, type Edit, exchanged, fieldOf, type FixedField, forProtocol, object, type Spec } from "./edit.js";
import { inbound, type Row, runEdits, startTraffic } from "./edit-site.js";
import { OUTBOUND_EDITS, outboundBase } from "./outbound-edits.js";
import { GROUP_BASE, GROUP_EDITS, POOL_BASE, POOL_EDITS } from "./pool-edits.js";
import { NAT_EDITS, VIP_BASE, VIP_EDITS, VIP_FIXED } from "./vip-edits.js";

const HOSTS = [["10.0.1.1"], ["10.0.2.1"], ["10.0.3.1"], ["10.0.4.1", "10.0.4.2"]];
/** Time in ms in which all members have been judged by their checks. Some rows have checks that nobody answers. */
const HEALTH_CHECKS_MS = 10_000;
const NOBODY = object("SecurityGroup", "nobody", {
  rules: [{ direction: "in", protocol: "all", peer: "192.0.2.0/24", action: "allow", priority: 1 }],
});
const pool = (name: string, ...dips: readonly string[]) =>
  object("BackendPool", name, { members: dips.map((dip) => ({ dip })), maxMembers: 4 });
const LEFT = pool("left", "10.0.1.1", "10.0.2.1");
const RIGHT = pool("right", "10.0.3.1", "10.0.4.1");

/** The commands of pools succeed at once, and those of health checks fail. */
const hostSettings = (): HostSettings => ({
  runCommand: ({ variables, ended }) => {
    queueMicrotask(() => ended({ code: "ANANTA_ROLE" in variables ? 0 : null, reason: "there is no such command" }));
    return { cancel: () => undefined, expire: () => undefined };
  },
});

/** An edit of a field that is fixed at creation is refused, and changes nothing. */
async function refuse(site: WholeSite, kind: string, name: string, spec: Spec, fixed: readonly FixedField[]) {
  for (const { field, to } of fixed)
    await expect(site.apply(object(kind, name, changed(spec, to))), field).rejects.toThrow(
      /fixed|cannot|may not|create another|has no AddressPool/,
    );
}

/** The nth VIP of a table. */
const vipOf = (n: number): string => `203.0.113.${10 + n}`;

async function start(name: string, hosts: readonly (readonly string[])[], rows: readonly Row[]): Promise<WholeSite> {
  const site = await WholeSite.start(
    { name, hosts, muxes: 3, clients: 6, clientsIpv6: 0, hostSettings },
    NOBODY,
    LEFT,
    RIGHT,
  );
  await site.apply(...rows.flatMap(({ before }) => before));
  for (const backend of hosts.flatMap((dips, host) => dips.map((_, n) => site.backend(host + 1, n + 1)))) {
    backend.listen(8_081 as Port, new IdentityServer());
    for (const port of [8_080, 8_081]) backend.listenUdp(port as Port, identityEcho);
  }
  for (const server of site.servers) server.listenUdp(SERVER_PORT, identityEcho);
  await site.advance(HEALTH_CHECKS_MS);
  return site;
}

describe.each(["tcp", "udp"] as const)("an edit under %s traffic", (protocol) => {
  const ofProtocol = (spec: Spec): Spec => (protocol === "tcp" ? spec : exchanged(spec));

  it("of a VIP ends no connection that continues according to the documentation", async () => {
    const rows = [...VIP_EDITS, ...NAT_EDITS].map((row, n): Row => {
      const edit = forProtocol(row, protocol);
      const base = changed({ ...ofProtocol(VIP_BASE), address: vipOf(n) }, edit.from);
      const vip = (spec: Spec) => [object("Vip", `vip-${n}`, spec)];
      const port = NAT_EDITS.includes(row) ? 2_000 : 80;
      return {
        edit,
        before: vip(base),
        after: vip(changed(base, edit.to)),
        connect: inbound(protocol, vipOf(n), port, edit.freshPort),
      };
    });
    const site = await start(`edits of a VIP, ${protocol}`, HOSTS, rows);
    await refuse(site, "Vip", "vip-0", { ...VIP_BASE, address: vipOf(0) }, VIP_FIXED);
    expect(await runEdits(site, rows)).toEqual([]);
    await site.stop();
  });

  it("of a pool or a security group ends no connection that continues according to the documentation", async () => {
    const rows = [...POOL_EDITS, ...GROUP_EDITS].map((row, n): Row => {
      const edit = forProtocol(row, protocol);
      const isGroup = GROUP_EDITS.includes(row);
      const groupBase = changed(ofProtocol(GROUP_BASE), isGroup ? edit.from : {});
      const poolBase = changed(POOL_BASE, isGroup ? {} : edit.from);
      const rule = { name: "web", protocol, port: 80, pool: `pool-${n}`, backendPort: 8080 };
      const vip = { address: vipOf(n), rules: [rule], ...(isGroup ? { securityGroups: [`group-${n}`] } : {}) };
      const group = (spec: Spec) => (isGroup ? [object("SecurityGroup", `group-${n}`, spec)] : []);
      const backends = (spec: Spec) => object("BackendPool", `pool-${n}`, spec);
      return {
        edit,
        before: [...group(groupBase), backends(poolBase), object("Vip", `vip-${n}`, vip)],
        after: isGroup ? group(changed(groupBase, edit.to)) : [backends(changed(poolBase, edit.to))],
        connect: inbound(protocol, vipOf(n), 80),
      };
    });
    const site = await start(`edits of a pool, ${protocol}`, HOSTS, rows);
    expect(await runEdits(site, rows)).toEqual([]);
    await site.stop();
  });

  it("of outbound ends no connection, and applies to new connections at once", async () => {
    const backends = OUTBOUND_EDITS.map((_, n) => ({ host: 2 + (n % 3), dip: `10.1.${2 + (n % 3)}.${10 + n}` }));
    const hosts = HOSTS.map((dips, at) => [
      ...dips,
      ...backends.filter(({ host }) => host === at + 1).map(({ dip }) => dip),
    ]);
    const rows = OUTBOUND_EDITS.map((row, n): Row => {
      const edit = forProtocol(row, protocol);
      const { host, dip } = backends[n]!; // one per row
      const own = `own-${n}`;
      const base = changed({ address: vipOf(n), ...outboundBase(own) }, edit.from);
      const vip = (spec: Spec) => object("Vip", `vip-${n}`, spec);
      const other = (spec: Spec) =>
        edit.moves ? [object("Vip", `other-${n}`, { address: vipOf(100 + n), ...spec })] : [];
      return {
        edit,
        before: [pool(own, dip), vip(base), ...other({})],
        after: [vip(changed(base, edit.to)), ...other(outboundBase(own))],
        connect: (site) =>
          startTraffic(site, protocol, {
            direction: "outbound",
            sources: [site.backend(host, hosts[host - 1]!.indexOf(dip) + 1)],
            destination: { address: site.servers[n % site.servers.length]!.address, port: SERVER_PORT },
          }),
      };
    });
    const site = await start(`edits of outbound, ${protocol}`, hosts, rows);
    expect(await runEdits(site, rows)).toEqual([]);
    await site.stop();
  });
});

const below = (field: Field, path: string): readonly string[] =>
  field.fields.flatMap((one) => [`${path}${one.name}`, ...below(one, `${path}${one.name}.`)]);

it.each([
  { kind: "Vip", rows: [...VIP_EDITS, ...NAT_EDITS, ...OUTBOUND_EDITS, ...VIP_FIXED] },
  { kind: "BackendPool", rows: POOL_EDITS },
  { kind: "SecurityGroup", rows: GROUP_EDITS },
] as const)("every field of $kind has a row", ({ kind, rows }) => {
  const spec = describeField(SCHEMAS[kind], "spec");
  const tested = new Set((rows as readonly Pick<Edit, "field">[]).map(fieldOf));
  expect(below(spec!, "").filter((field) => !tested.has(field))).toEqual([]);
});
