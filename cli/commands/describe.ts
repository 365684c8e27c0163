/** `ananta describe TYPE NAME`: shows all details of one object in readable form. */
import { Command } from "commander";
import { AnantaError, nullIf } from "../../lib/core/errors.js";
import { DEFAULT_TENANT, type ObjectKind } from "../../lib/objects/kinds.js";
import { POOL_FIELDS } from "../../lib/objects/backend-pool.js";
import type { Fields } from "../../lib/objects/fields.js";
import { isRange, portsText } from "../../lib/core/rule-ports.js";
import { VIP_FIELDS } from "../../lib/objects/vip.js";
import { memberName } from "../../lib/objects/member-names.js";
import type { Client } from "../../lib/client/client.js";
import { readObjects } from "../objects/read-objects.js";
import { holdersOf, holderText } from "../status/address-holders.js";
import { clusterView } from "../status/cluster-view.js";
import { clusterListings } from "../status/cluster-tables.js";
import type { Context } from "../context.js";
import { formatDuration } from "../terminal/durations.js";
import { carrierNotes, commandsText, useOf } from "../objects/member-notes.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { operator, snat } from "../../lib/client/methods.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { labelText, ownCells, protocolText, statusCell } from "../objects/object-columns.js";
import { TYPE_WORDS, objectType, parseTargets, type Target } from "../objects/resource-types.js";
import { indent, type Cell } from "../terminal/table.js";
import { STALE, reportAge, surveyedView, warnIfNoObjects } from "../reading.js";
import { trafficSection } from "../traffic/traffic-tables.js";
import { refOf } from "../objects/vip-address.js";
import { ananta } from "../../proto/gen/wire.js";
import { blockOf, metadataOf, poolSpecOf, statusOf, vipSpecOf } from "../../lib/client/message-parts.js";

interface DescribeOptions {
  readonly tenant: string;
  readonly stale?: boolean;
}

export function describeCommand(context: Context): Command {
  return new Command("describe")
    .description("show everything about one object or process")
    .argument("<target...>", `TYPE NAME... or TYPE/NAME...; types: ${TYPE_WORDS}`)
    .option("-t, --tenant <tenant>", "tenant of the objects", DEFAULT_TENANT)
    .option(...STALE)
    .action(context.runs(describe));
}

async function describe(context: Context, words: readonly string[], command: Command) {
  const parts: string[] = [];
  const targets = parseTargets(words);
  warnIfNoObjects(context, command, targets);
  for (const target of targets) {
    if (target.name === null) throw new UsageError(`name what to describe: ananta describe ${target.type.name} NAME`);
    parts.push(
      target.type.isObject
        ? await describeObject(context, target, target.name, command)
        : await describeProcess(context, target, target.name, command),
    );
  }
  context.print(parts.join("\n"));
  return EXIT.ok;
}

async function describeObject(context: Context, { type }: Target, name: string, command: Command): Promise<string> {
  const { tenant, stale = false } = command.opts<DescribeOptions>();
  const client = context.client(command);
  const { kind } = objectType(type, "described");
  const ref = await refOf(client, kind, { name, tenant, stale });
  const { response, endpoint } = await client.read(operator.get, { ref, stale });
  if (stale) reportAge(context, endpoint, { index: response.index, ageMs: response.ageMs });
  const object = response.object ?? new ananta.v1.Object();
  const metadata = metadataOf(object);
  const head: (readonly [string, Cell])[] = [
    ["Name", metadata.name],
    ["Kind", kind],
    ["Tenant", metadata.tenant],
    ["Labels", labelText(metadata.labels)],
    ["Generation", metadata.generation],
    ["Status", statusCell(object)],
    ["Changed at", `index ${statusOf(object).updatedIndex}`],
  ];
  const scene = { context, client, tenant: ref.tenant, stale, object };
  const described = await (DESCRIBERS[kind] ?? describeColumns)(scene, head);
  return described + (await trafficSection(client, ref, context.paint)) + conditions(context, object);
}

type Describer = (scene: Scene, head: readonly (readonly [string, Cell])[]) => string | Promise<string>;

/** Describers by kind. Other kinds use `describeColumns`. */
const DESCRIBERS: Readonly<Partial<Record<ObjectKind, Describer>>> = {
  Vip: describeVip,
  BackendPool: describePool,
  Tenant: describeRules,
  SecurityGroup: describeRules,
  GlobalEndpoint: describeGlobal,
  MirrorSession: describeMirror,
};

const describeColumns: Describer = ({ context, object }, head) => {
  const cells = [...ownCells(object, "columns", true), ...ownCells(object, "wideColumns", true)];
  return context.fields([...head, ...cells.map(([title, cell]) => [readable(title), cell] as const)]);
};

interface Scene {
  readonly context: Context;
  readonly client: Client;
  readonly tenant: string;
  readonly stale: boolean;
  readonly object: DecodedObject;
}

async function describeVip(
  { context, client, tenant, stale, object }: Scene,
  head: readonly (readonly [string, Cell])[],
): Promise<string> {
  const vip = vipSpecOf(object);
  const status = statusOf(object);
  const { outbound, rules, inboundNat: forwarded } = vip;
  const [surveys, blocks, pools] = await Promise.all([
    client.survey({ digest: false }),
    outbound
      ? client
          .readPages(snat.list, { vip: vip.address, stale })
          .then(({ pages }) => pages.flatMap((page) => page.blocks))
      : [],
    readObjects(client, { kind: "BackendPool", tenant, stale }),
  ]);
  const used = new Set([...[...rules, ...forwarded].map(({ pool }) => pool), ...(outbound?.pools ?? [])]);
  const members = pools
    .filter(({ metadata }) => used.has(metadata?.name ?? ""))
    .flatMap(({ metadata, backendPool, status: poolStatus }) =>
      (poolStatus?.members ?? []).map((member, at) => [
        metadata?.name ?? "",
        memberName(member),
        backendPool?.members?.[at] === undefined ? "left" : (backendPool.members[at].weight ?? 100),
        member.host,
        memberText(member, poolStatus?.members ?? []),
      ]),
    );
  const owners = new Map<string, { readonly cells: readonly string[]; ranges: number }>();
  for (const ownership of blocks) {
    const { dip, host, state } = ownership;
    const block = blockOf(ownership);
    const cells = [dip, host, protocolText(block.protocol), state];
    owners.getOrInsert(cells.join(" "), { cells, ranges: 0 }).ranges += block.count;
  }
  return [
    context.fields([
      ...head,
      ["Address", vip.address],
      ...holdersOf(clusterView(surveys, client.clock.wallMs()))
        .filter(({ address }) => address === vip.address)
        .map((holder) => ["Held by", holderText(holder)] as const),
      ...(status.muxes.length > 0 ? [["MUXes", status.muxes.join(", ")] as const] : []),
      ...writtenFields(VIP_FIELDS, vip),
      [
        "Outbound",
        outbound
          ? `members of ${outbound.pools.join(", ")}; at most ${outbound.maxPorts} ports per DIP and protocol`
          : "none",
      ],
      ...(outbound?.destinations.length ? [["Outbound to", outbound.destinations.join(", ")] as const] : []),
      ...(outbound?.except.length ? [["Outbound except", outbound.except.join(", ")] as const] : []),
      ...(outbound?.priority ? [["Outbound priority", outbound.priority] as const] : []),
    ]),
    section(
      context,
      "Rules",
      ["NAME", "PROTOCOL", "PORT", "POOL", "BACKEND-PORT"],
      rules.map((rule) => [
        rule.name,
        protocolText(rule.protocol),
        portsText(rule),
        rule.pool,
        isRange(rule) ? portsText(rule) : rule.backendPort,
      ]),
    ),
    ...(forwarded.length === 0
      ? []
      : [
          section(
            context,
            "Inbound NAT",
            ["NAME", "PROTOCOL", "PORT", "DIP", "BACKEND-PORT"],
            status.natPorts.map(({ rule, port, dip }) => {
              const { protocol, backendPort } = forwarded.find(({ name }) => name === rule) ?? {};
              return [rule, protocol ?? "", port, dip, backendPort ?? 0];
            }),
          ),
        ]),
    section(context, "DIPs", ["POOL", "DIP", "WEIGHT", "HOST", "HEALTH"], members),
    ...(outbound
      ? [
          section(
            context,
            "SNAT ranges of 8 ports",
            ["PROTOCOL", "OWNED", "RESTING", "HELD-BY-RULES", "FREE"],
            status.snat.map((usage) => [
              protocolText(usage.protocol),
              usage.ownedRanges,
              usage.quarantinedRanges,
              usage.excludedRanges,
              usage.freeRanges,
            ]),
          ),
          section(
            context,
            "SNAT ports",
            ["DIP", "HOST", "PROTOCOL", "STATE", "PORTS"],
            [...owners.values()].map(({ cells, ranges }) => [...cells, ranges * 8]),
          ),
        ]
      : []),
  ].join("");
}

/** Simple fields whose value differs from the default. */
function writtenFields(fields: Fields, spec: object): readonly (readonly [string, Cell])[] {
  const values = new Map<string, unknown>(Object.entries(spec));
  return Object.entries(fields).flatMap(([name, field]): readonly (readonly [string, Cell])[] => {
    const value = values.get(name);
    if ((typeof value !== "string" && typeof value !== "boolean") || value === "") return [];
    return value === field.default ? [] : [[titleOf(name), String(value)]];
  });
}

/** Converts "adminState" to "Admin state". */
const titleOf = (name: string): string =>
  name.charAt(0).toUpperCase() + name.slice(1).replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);

async function describePool(
  { context, client, tenant, stale, object }: Scene,
  head: readonly (readonly [string, Cell])[],
): Promise<string> {
  const backendPool = poolSpecOf(object);
  const status = statusOf(object);
  const name = metadataOf(object).name;
  const vips = await readObjects(client, { kind: "Vip", tenant, stale });
  const users = vips.flatMap((user) => {
    const vip = vipSpecOf(user);
    const rules = vip.rules.filter(({ pool }) => pool === name).map((rule) => `rule ${rule.name}`);
    const forwarded = vip.inboundNat.filter(({ pool }) => pool === name);
    const uses = [
      ...rules,
      ...forwarded.map((nat) => `inbound NAT ${nat.name}`),
      ...((vip.outbound?.pools ?? []).includes(name) ? ["outbound"] : []),
    ];
    return uses.length === 0 ? [] : [[metadataOf(user).name, vip.address, uses.join(", ")]];
  });
  const hasLimits = backendPool.members.some(({ maxConnections }) => Boolean(maxConnections));
  const ifLimits = <Cell>(cell: Cell): Cell[] => (hasLimits ? [cell] : []);
  const members = backendPool.members.map(({ dip, port, weight, maxConnections }, at) => [
    dip,
    port ? port : "the rule's",
    weight ?? 100,
    ...ifLimits(maxConnections || "none"),
    status.members[at]?.host ?? "",
    memberText(status.members[at] ?? {}, status.members),
  ]);
  const left = status.members
    .slice(members.length)
    .map((member) => [memberName(member), member.host, healthText(member.health, member.reason)]);
  const timeout = backendPool.drainTimeoutSeconds;
  return [
    context.fields([
      ...head,
      ["Max members", Math.max(backendPool.maxMembers, members.length)],
      ["Drain", timeout === 0 ? "flows end by themselves" : `flows end after ${timeout} s`],
      ...(backendPool.probe ? [["Health check", healthCheckText(backendPool.probe)] as const] : []),
      ...writtenFields(POOL_FIELDS, backendPool),
      ...(backendPool.leaseSeconds ? [["Lease", `${backendPool.leaseSeconds} s`] as const] : []),
      ...(backendPool.affinitySeconds ? [["Affinity", `${backendPool.affinitySeconds} s`] as const] : []),
      ...(backendPool.carriers.length > 0 ? [["Carriers", backendPool.carriers.join(", ")] as const] : []),
      ...(backendPool.commands ? [["Commands", commandsText(backendPool.commands)] as const] : []),
    ]),
    section(context, "Members", ["DIP", "PORT", "WEIGHT", ...ifLimits("MAX-CONNECTIONS"), "HOST", "HEALTH"], members),
    left.length === 0 ? "" : section(context, "Left, and draining", ["DIP", "HOST", "HEALTH"], left),
    section(context, "Used by", ["VIP", "ADDRESS", "FOR"], users),
  ].join("");
}

function describeGlobal({ context, object }: Scene, head: readonly (readonly [string, Cell])[]): string {
  const spec = object.globalEndpoint ?? new ananta.v1.GlobalEndpointSpec();
  const known = new Map(statusOf(object).endpoints.map((endpoint) => [endpoint.name, endpoint]));
  const rows = spec.endpoints.map(({ name, address, priority, weight }) => {
    const { health, reason, answered, roundTripMs } = known.get(name) ?? {};
    const roundTrip = roundTripMs ? `${roundTripMs} ms` : "";
    const share = spec.routing === "weight" ? weight : priority;
    return [name, address, share ?? 0, answered ? "yes" : "no", roundTrip, healthText(health, reason)];
  });
  const checked = `every ${spec.intervalSeconds} s; ${spec.toleratedFailures ?? 0} failures in a row are tolerated`;
  return (
    context.fields([
      ...head,
      ["DNS name", spec.dnsName],
      ["Answers", `by ${spec.routing}, kept for ${spec.ttlSeconds} s`],
      ["Checks", checked],
    ]) +
    section(
      context,
      "Endpoints",
      ["NAME", "ADDRESS", spec.routing === "weight" ? "WEIGHT" : "PRIORITY", "ANSWERED", "ROUND-TRIP", "HEALTH"],
      rows,
    )
  );
}

/**
 * Returns what hosts and MUXes report about captures and mirror sessions; null if the caller may not read that. Tenants
 * may read their mirror sessions, but not what runs on the site's hosts.
 */
async function readPlaces(client: Client) {
  return (await client.read(operator.listCaptures, {}).catch(nullIf("PERMISSION_DENIED")))?.response.places ?? null;
}

/** Shows a mirror session, with the numbers of packets that its host reports now. */
async function describeMirror(
  { context, client, tenant, object }: Scene,
  head: readonly (readonly [string, Cell])[],
): Promise<string> {
  const { dip, target, until, vni, packetBytes, packetsPerSecond } =
    object.mirrorSession ?? new ananta.v1.MirrorSessionSpec();
  const places = await readPlaces(client);
  const found = places
    ?.flatMap(({ name, mirrors }) => mirrors.map((mirror) => ({ host: name, mirror })))
    .find(({ mirror }) => mirror.tenant === tenant && mirror.dip === dip);
  const copied =
    found === undefined
      ? places === null
        ? "shown only to operators of the site"
        : "unknown: no host answers for it"
      : `${found.mirror.packets} packets, ${found.mirror.bytes} bytes; ${found.mirror.missed} packets left out`;
  return context.fields([
    ...head,
    ["Backend", dip],
    ["Target", `${target}, VXLAN ${vni} at UDP port 4789`],
    ["Until", `${until}${found !== undefined && !found.mirror.isRunning ? " (it has ended)" : ""}`],
    ["Limits", `${packetsPerSecond} packets/s, ${packetBytes} bytes of each`],
    ["Host", found?.host ?? ""],
    ["Copied", copied],
  ]);
}

/** Shows tenants and security groups as they are written. */
function describeRules({ context, object }: Scene, head: readonly (readonly [string, Cell])[]): string {
  const { tenant, securityGroup } = object;
  if (tenant) {
    const spaces = tenant.addressSpaces;
    return context.fields([
      ...head,
      ["Weight", tenant.weight],
      ["Address spaces", spaces.length === 0 ? "any" : spaces.join(", ")],
      ["Most VIPs", tenant.maxVips ? tenant.maxVips : "no limit"],
      ["Most rules per VIP", tenant.maxRulesPerVip],
    ]);
  }
  const rules = [...(securityGroup?.rules ?? [])].sort((a, b) => a.priority - b.priority);
  return (
    context.fields(head) +
    section(
      context,
      "Rules",
      ["DIRECTION", "PRIORITY", "ACTION", "PROTOCOL", "PORTS", "PEER"],
      rules.map((rule) => [
        rule.direction,
        rule.priority,
        rule.action,
        rule.protocol,
        rule.ports.join(",") || "all",
        rule.peer,
      ]),
    )
  );
}

/** Renders the status conditions of the object as a table; "" if it has none. */
function conditions(context: Context, object: DecodedObject): string {
  const rows = statusOf(object).conditions.map(({ type, status: isMet, reason, message }) => [
    type,
    isMet ? "yes" : "no",
    reason,
    message,
  ]);
  return rows.length === 0 ? "" : section(context, "Conditions", ["CONDITION", "HOLDS", "REASON", "MESSAGE"], rows);
}

const healthText = (health = "", reason = ""): string => (reason === "" ? health : `${health}: ${reason}`);

function memberText(member: ananta.v1.MemberStatus.$Properties, all: readonly ananta.v1.MemberStatus.$Properties[]) {
  const { health, reason, standby, activeEpoch } = member;
  const notes = [reason || (activeEpoch ? "active" : ""), useOf(member, all), carrierNotes(member)].filter(
    (note) => note !== "",
  );
  return healthText(standby ? "standby" : (health ?? ""), notes.join("; "));
}

function healthCheckText(spec: ananta.v1.HealthProbe.$Properties): string {
  const { protocol, port, path, command, login, expectText, intervalSeconds } = spec;
  const words = [
    protocol,
    port && `at port ${port}`,
    protocol?.startsWith("http") ? path : command,
    login && `with login ${login}`,
    expectText && `for ${JSON.stringify(expectText)}`,
    `every ${intervalSeconds ?? 0} s`,
  ];
  return words.filter(Boolean).join(" ");
}

function section(
  context: Context,
  title: string,
  header: readonly string[],
  rows: readonly (readonly Cell[])[],
): string {
  return rows.length === 0 ? `${title}: none\n` : `${title}:\n${indent(context.table(header, rows))}`;
}

async function describeProcess(context: Context, { type }: Target, name: string, command: Command): Promise<string> {
  const view = await surveyedView(context, command);
  const { header, wideHeader, rows } = clusterListings(view, type.kind as "Replica" | "Mux" | "Host");
  const row = rows.find((candidate) => candidate.name === name);
  if (row === undefined) throw new AnantaError("NOT_FOUND", `${type.name} "${name}" does not exist`);
  const cells = [...row.cells, ...row.wideCells];
  // Drops of a MUX are listed below by reason.
  const fields: (readonly [string, Cell])[] = [...header, ...wideHeader].flatMap(
    (title, column): readonly (readonly [string, Cell])[] =>
      title === "DROPS" ? [] : [[readable(title), cells[column] ?? ""]],
  );
  const mux = type.kind === "Mux" ? view.muxes.find((candidate) => candidate.mux.name === name)?.mux : undefined;
  if (mux?.drain) {
    const { reason, ageMs } = mux.drain;
    fields.push(["Drained", `${reason}, for ${formatDuration(ageMs)}`]);
  }
  const drops = Object.entries(mux?.counters?.drops ?? {}).map(([reason, count]) => [reason, count]);
  if (mux === undefined) return context.fields(fields);
  const clients = (mux.counters?.busiestClients ?? []).map(({ client, vip, percent }) => [client, vip, `${percent} %`]);
  return (
    context.fields(fields) +
    section(context, "Drops", ["REASON", "PACKETS"], drops) +
    section(context, "Busiest clients", ["CLIENT", "VIP", "PACKETS"], clients)
  );
}

/** Converts "CONNECTED-TO" to "Connected to". */
const readable = (title: string): string =>
  SPELLED[title] ?? title.charAt(0) + title.slice(1).toLowerCase().replaceAll("-", " ");

const SPELLED: Readonly<Record<string, string>> = { VIPS: "VIPs announced", "IPV6-ADDRESS": "IPv6 address" };
