/**
 * Encodes a command batch as the bytes of one log entry: one byte with the format version, then compact JSON in UTF-8.
 * Commands are arrays with fields by position, because the log mostly carries thousands of SNAT grants, and names would
 * be half the bytes. Decoding returns plain objects with all fields, validated for type and range, in a fixed order.
 */
import type { DipId, HostId, LogIndex, MuxId, NodeId, PoolId } from "../../../lib/core/brands.js";
import { assert } from "../../../lib/core/assert.js";
import { CLUSTER_EPOCH_MAX, isClusterEpoch } from "../../../lib/core/cluster-epoch.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX, LEVEL_OF, needsLevel } from "../../../lib/core/feature-level.js";
import { utf8 } from "../../../lib/core/utf8.js";
import { address, count, integer, label, list, malformed, protocol, text, tuple } from "./command-fields.js";
import {
  type AllocateSnatCommand,
  type Command,
  COMMAND_FORMAT_VERSION,
  type CommandBatch,
  commandFormatOf,
  type HealthTransition,
  type HeldRange,
  levelOfCommandFormat,
  type Origin,
  type RangeBlock,
  type ReclaimRangesCommand,
  type SubmittedCommand,
} from "./commands.js";
import { decodeDip, decodeDipChange, encodeDip, encodeDipChange } from "./dip-codec.js";
import { decodeApplyObject, decodeRef, encodeApplyObject, encodeRef } from "./object-codec.js";
import { decodeEndpointResult, encodeEndpointResult } from "../regions/endpoint-results.js";
import { decodeServerChange, encodeServerChange } from "../servers/server-changes.js";
import { GLOBAL_ENDPOINT } from "../../../lib/objects/global-endpoint.js";
import { END_RANGE, FIRST_RANGE, PORTS_PER_RANGE, RANGES_PER_SPACE } from "../snat/port-ranges.js";

const PORTS_MAX = RANGES_PER_SPACE * PORTS_PER_RANGE;

/**
 * Encodes a batch at the feature level of `batch.formatVersion`. Throws FAILED_PRECONDITION (`facts.featureLevel`) for
 * a command or field of a higher level, so that every build that supports the level can read the result.
 */
export function encodeBatch(batch: CommandBatch): Uint8Array {
  const level = knownLevel(batch.formatVersion);
  const commands = batch.commands.map(({ origin, command, actor }) => {
    const fields = encodeCommand(command, level);
    const sent = origin === null ? fields : [origin.session, origin.sequence, ...fields];
    return actor === undefined || level < LEVEL_OF.actors ? sent : [ACTOR_MARK + actor, ...sent];
  });
  const json = JSON.stringify([batch.clusterTimeMs, batch.wallMs, batch.muxSafeIndex, commands]);
  return utf8(String.fromCharCode(batch.formatVersion) + json); // below 128, so it is one byte
}

/** Throws UNIMPLEMENTED (`facts.formatVersion`) for an unknown version, and INVALID_ARGUMENT for malformed bytes. */
export function decodeBatch(bytes: Uint8Array): CommandBatch {
  if (bytes.length === 0) malformed("it is empty");
  const formatVersion = bytes[0] ?? 0;
  const level = knownLevel(formatVersion);
  const [clusterTimeMs, wallMs, muxSafeIndex, commands] = tuple(parse(bytes.subarray(1)), 4, "the batch");
  return {
    formatVersion,
    clusterTimeMs: milliseconds(clusterTimeMs, "clusterTimeMs"),
    wallMs: milliseconds(wallMs, "wallMs"),
    muxSafeIndex: count(muxSafeIndex, "muxSafeIndex") as LogIndex,
    commands: list(commands, "commands", (command) => decodeSubmitted(command, level)),
  };
}

/** Feature level of a format version. */
function knownLevel(formatVersion: number): number {
  const level = levelOfCommandFormat(formatVersion);
  if (level >= FEATURE_LEVEL_FIRST && level <= FEATURE_LEVEL_MAX) return level;
  const known = `${COMMAND_FORMAT_VERSION} to ${commandFormatOf(FEATURE_LEVEL_MAX)}`;
  const message = `command batch of format ${formatVersion}; this program knows formats ${known}`;
  throw new AnantaError("UNIMPLEMENTED", message, { formatVersion });
}

function parse(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes));
  } catch (cause) {
    throw new AnantaError("INVALID_ARGUMENT", "malformed command batch: not JSON in UTF-8", {}, { cause });
  }
}

/** Rounds a time; clocks may return fractions. */
function milliseconds(value: unknown, name: string): number {
  if (typeof value !== "number" || !(value >= 0) || value > Number.MAX_SAFE_INTEGER)
    malformed(`${name} is not a time in ms`);
  return value;
}

/** First character of an actor. Neither a kind nor a session begins with it. */
const ACTOR_MARK = "@";
/** The longest identity has a role and two names of 255 characters. */
const ACTOR_LENGTH_MAX = 600;

/**
 * An actor comes first, if there is one. Without an origin the next field is the kind. With one, the session (32 hex
 * digits, never a kind) and the sequence come before it.
 */
function decodeSubmitted(value: unknown, level: number): SubmittedCommand {
  if (!Array.isArray(value)) malformed("a command is not an array");
  const fields = value as readonly unknown[];
  const first = text(fields[0], "kind");
  if (!first.startsWith(ACTOR_MARK)) return decodeRequest(fields, first, level);
  if (level < LEVEL_OF.actors) malformed(`an actor needs feature level ${LEVEL_OF.actors}`);
  if (first.length === 1 || first.length > ACTOR_LENGTH_MAX) malformed("the actor is empty or too long");
  const rest = fields.slice(1);
  return { ...decodeRequest(rest, text(rest[0], "kind"), level), actor: first.slice(1) };
}

function decodeRequest(fields: Fields, first: string, level: number): SubmittedCommand {
  if (!isSession(first)) return { origin: null, command: decodeCommand(fields, 0, level) };
  const origin: Origin = { session: first, sequence: integer(fields[1], 1, Number.MAX_SAFE_INTEGER, "sequence") };
  return { origin, command: decodeCommand(fields, 2, level) };
}

const SESSION_DIGITS = 32;

/** Checked without a regular expression, which would cost as much as finding the ports of a grant. */
function isSession(value: string): boolean {
  if (value.length !== SESSION_DIGITS) return false;
  for (let at = 0; at < SESSION_DIGITS; at++) {
    const unit = value.charCodeAt(at);
    if (!((unit >= 0x30 && unit <= 0x39) || (unit >= 0x61 && unit <= 0x66))) return false; // 0-9, a-f
  }
  return true;
}

type Fields = readonly unknown[];

function encodeCommand(command: Command, level: number): Fields {
  const { kind } = command;
  switch (kind) {
    case "bootstrap":
      return [kind, command.clusterId, encodeEpoch(command.clusterEpoch), command.hashKey, command.muxKey];
    case "begin-epoch":
      return [kind, encodeEpoch(command.clusterEpoch)];
    case "fence-host":
      return [kind, command.name, command.reason];
    case "remove-host":
    case "remove-mux":
      if (level < LEVEL_OF.forgetting) needsLevel(kind, LEVEL_OF.forgetting, level);
      return [kind, command.name];
    case "raise-level":
      if (level < command.level) needsLevel(kind, command.level, level);
      return [kind, command.level];
    case "start-replica":
      return [kind, command.nodeId, command.bootId];
    case "apply-objects":
      return [kind, command.objects.map((object) => encodeApplyObject(object, level))];
    case "delete-objects":
      return [kind, command.objects.map(({ ref, expectedGeneration }) => [encodeRef(ref, level), expectedGeneration])];
    case "activate":
      return [kind, command.upToIndex];
    case "reclaim-ranges":
      if (level < LEVEL_OF.portReserve) needsLevel(kind, LEVEL_OF.portReserve, level);
      return [kind, command.vips.map(({ vip, hosts }) => [vip, hosts])];
    case "register-host": {
      const { name, bootId, revision } = command;
      const dips = command.dips.map((dip) => encodeDip(dip, level));
      const held = command.heldRanges.map((block) => [...encodeBlock(block), block.dip, block.tenant]);
      if (revision === undefined) return [kind, name, bootId, dips, held];
      if (level < LEVEL_OF.dipIdentity) needsLevel("a numbered list of DIPs", LEVEL_OF.dipIdentity, level);
      return [kind, name, bootId, dips, held, revision];
    }
    case "change-dips":
      return encodeDipChange(command, level);
    case "join-mux":
      return [
        kind,
        command.name,
        command.bootId,
        command.address,
        command.capacity.rules,
        command.capacity.snatRanges,
        command.capacity.ipv6 === true ? 1 : 0,
        ...(command.addressIpv6 === undefined ? [] : [command.addressIpv6]),
      ];
    case "withdraw-vip":
      return [kind, command.tenant, command.name, command.reason, command.forSeconds, command.isOverload ? 1 : 0];
    case "restore-vip":
      return [kind, command.tenant, command.name];
    case "report-health": {
      const transitions = command.transitions.map((one) => [one.poolId, one.dipId, one.healthy ? 1 : 0, one.reason]);
      return [kind, command.hostId, command.incarnation, transitions];
    }
    case "expire-hosts":
    case "renew-hosts":
      return [kind, command.hosts.map(({ hostId, incarnation }) => [hostId, incarnation])];
    case "drain-host":
    case "undrain-host":
      if (level < LEVEL_OF.hostDrain) needsLevel(kind, LEVEL_OF.hostDrain, level);
      return kind === "drain-host" ? [kind, command.name, command.reason] : [kind, command.name];
    case "leave-mux":
    case "lose-mux":
      return [kind, command.muxId, command.incarnation];
    case "drain-mux":
      return [kind, command.name, command.reason, command.force ? 1 : 0];
    case "undrain-mux":
      return [kind, command.name];
    case "allocate-snat": {
      const fields = [kind, command.hostId, command.incarnation, command.dipId, command.protocol, command.ports];
      if (command.groupId === undefined) return fields;
      if (level < LEVEL_OF.destinations) needsLevel("groupId", LEVEL_OF.destinations, level);
      return [...fields, command.groupId];
    }
    case "release-snat":
      return [kind, command.hostId, command.incarnation, command.dipId, command.blocks.map(encodeBlock)];
    case "report-endpoints":
      if (level < GLOBAL_ENDPOINT.level) needsLevel(kind, GLOBAL_ENDPOINT.level, level);
      return [kind, command.results.map(encodeEndpointResult)];
    case "change-servers":
      return [kind, encodeServerChange(command.change, level)];
    case "record-action": {
      if (level < LEVEL_OF.actors) needsLevel(kind, LEVEL_OF.actors, level);
      const { subject } = command;
      return [kind, command.action, subject.kind, subject.tenant, subject.name];
    }
    case "tick":
      return [kind];
    default:
      return unknownKind(kind);
  }
}

/** Decodes the command in `fields` from position `at` on: its kind, then its own fields. */
function decodeCommand(fields: Fields, at: number, level: number): Command {
  const kind = fields[at] as Command["kind"];
  const length = fields.length - at - 1;
  if (kind === "allocate-snat" && length === 5) return decodeAllocation(fields, at + 1);
  const [a, b, c, d, e, f, g] = fields.slice(at + 1);
  const expect = (expected: number): void => {
    if (length !== expected) malformed(`${kind} has ${length} fields instead of ${expected}`);
  };
  switch (kind) {
    case "allocate-snat":
      expect(length < 6 || level < LEVEL_OF.destinations ? 5 : 6);
      return { ...decodeAllocation(fields, at + 1), groupId: count(f, "groupId") };
    case "release-snat":
      expect(4);
      return { kind, ...requester(a, b, c), blocks: list(d, "blocks", decodeBlock) };
    case "tick":
      expect(0);
      return { kind };
    case "bootstrap":
      expect(4);
      return {
        kind,
        clusterId: text(a, "clusterId"),
        clusterEpoch: decodeEpoch(b),
        hashKey: text(c, "hashKey"),
        muxKey: text(d, "muxKey"),
      };
    case "begin-epoch":
      expect(1);
      return { kind, clusterEpoch: decodeEpoch(a) };
    case "fence-host":
      expect(2);
      return { kind, name: label(a, "name"), reason: text(b, "reason") };
    case "raise-level":
      expect(1);
      return { kind, level: integer(a, FEATURE_LEVEL_FIRST + 1, level, "level") };
    case "start-replica":
      expect(2);
      return { kind, nodeId: integer(a, 1, 65_535, "nodeId") as NodeId, bootId: text(b, "bootId") };
    case "apply-objects":
      expect(1);
      return { kind, objects: list(a, "objects", (object) => decodeApplyObject(object, level)) };
    case "delete-objects":
      expect(1);
      return { kind, objects: list(a, "objects", (object) => decodeDeletion(object, level)) };
    case "activate":
      expect(1);
      return { kind, upToIndex: count(a, "upToIndex") as LogIndex };
    case "reclaim-ranges":
      expect(1);
      return { kind, vips: list(a, "vips", decodeReclaimed) };
    case "register-host":
      expect(length === 5 && level >= LEVEL_OF.dipIdentity ? 5 : 4);
      return {
        kind,
        name: label(a, "name"),
        bootId: text(b, "bootId"),
        dips: list(c, "dips", (dip) => decodeDip(dip, level)),
        heldRanges: list(d, "heldRanges", decodeHeld),
        ...(length === 5 ? { revision: count(e, "revision") } : {}),
      };
    case "change-dips":
      return decodeDipChange(fields.slice(at + 1), level);
    case "join-mux": {
      expect(length === 6 ? 6 : 7);
      const capacity = {
        rules: count(d, "capacity.rules"),
        snatRanges: count(e, "capacity.snatRanges"),
        ...(integer(f, 0, 1, "capacity.ipv6") === 1 ? { ipv6: true as const } : {}),
      };
      const join = {
        kind,
        name: label(a, "name"),
        bootId: text(b, "bootId"),
        address: address(c, "address"),
        capacity,
      };
      return length === 6 ? join : { ...join, addressIpv6: address(g, "addressIpv6") };
    }
    case "withdraw-vip":
      expect(5);
      return {
        kind,
        tenant: label(a, "tenant"),
        name: label(b, "name"),
        reason: text(c, "reason"),
        forSeconds: integer(d, 0, 86_400, "forSeconds"),
        isOverload: integer(e, 0, 1, "isOverload") === 1,
      };
    case "restore-vip":
      expect(2);
      return { kind, tenant: label(a, "tenant"), name: label(b, "name") };
    case "report-health":
      expect(3);
      return {
        kind,
        hostId: count(a, "hostId") as HostId,
        incarnation: count(b, "incarnation"),
        transitions: list(c, "transitions", decodeTransition),
      };
    case "expire-hosts":
    case "renew-hosts":
      expect(1);
      return { kind, hosts: list(a, "hosts", decodeHostStart) };
    case "drain-host":
      expect(2);
      return { kind, name: label(a, "name"), reason: text(b, "reason") };
    case "undrain-host":
      expect(1);
      return { kind, name: label(a, "name") };
    case "leave-mux":
    case "lose-mux":
      expect(2);
      return { kind, muxId: count(a, "muxId") as MuxId, incarnation: count(b, "incarnation") };
    case "drain-mux":
      expect(3);
      return { kind, name: label(a, "name"), reason: text(b, "reason"), force: integer(c, 0, 1, "force") === 1 };
    case "undrain-mux":
    case "remove-host":
    case "remove-mux":
      expect(1);
      return { kind, name: label(a, "name") };
    case "report-endpoints":
      expect(1);
      return { kind, results: list(a, "results", decodeEndpointResult) };
    case "change-servers":
      expect(1);
      return { kind, change: decodeServerChange(a) };
    case "record-action": {
      expect(4);
      const subject = {
        kind: text(b, "subject.kind"),
        tenant: text(c, "subject.tenant"),
        name: text(d, "subject.name"),
      };
      return { kind, action: text(a, "action"), subject };
    }
    default:
      return unknownKind(kind);
  }
}

/** Most commands of the log are of this kind. This literal is several times as fast as the general way. */
const decodeAllocation = (fields: Fields, at: number): AllocateSnatCommand => ({
  kind: "allocate-snat",
  hostId: count(fields[at], "hostId") as HostId,
  incarnation: count(fields[at + 1], "incarnation"),
  dipId: count(fields[at + 2], "dipId") as DipId,
  protocol: protocol(fields[at + 3], "protocol"),
  ports: integer(fields[at + 4], 1, PORTS_MAX, "ports"),
});

/** The parameter has type `never`, so that a kind without a case above is a type error. */
const unknownKind = (kind: never): never => malformed(`unknown kind ${JSON.stringify(kind)}`);

/** Checks our own value before encoding it: a value that cannot be decoded must never be written. */
function encodeEpoch(clusterEpoch: number): number {
  assert(isClusterEpoch(clusterEpoch), `a cluster epoch is an integer from 1 to ${CLUSTER_EPOCH_MAX}`);
  return clusterEpoch;
}

const decodeEpoch = (value: unknown): number => integer(value, 1, CLUSTER_EPOCH_MAX, "clusterEpoch");

function requester(
  hostId: unknown,
  incarnation: unknown,
  dipId: unknown,
): { hostId: HostId; incarnation: number; dipId: DipId } {
  return {
    hostId: count(hostId, "hostId") as HostId,
    incarnation: count(incarnation, "incarnation"),
    dipId: count(dipId, "dipId") as DipId,
  };
}

const encodeBlock = (block: RangeBlock): Fields => [block.vip, block.protocol, block.range, block.count];

function readBlock(vip: unknown, ipProtocol: unknown, range: unknown, ranges: unknown): RangeBlock {
  return {
    vip: address(vip, "vip"),
    protocol: protocol(ipProtocol, "protocol"),
    range: integer(range, FIRST_RANGE, END_RANGE - 1, "range"),
    count: integer(ranges, 1, RANGES_PER_SPACE, "count"),
  };
}

function decodeBlock(value: unknown): RangeBlock {
  const [vip, ipProtocol, range, ranges] = tuple(value, 4, "a block");
  return readBlock(vip, ipProtocol, range, ranges);
}

function decodeHeld(value: unknown): HeldRange {
  const [vip, ipProtocol, range, ranges, dip, tenant] = tuple(value, 6, "a held range");
  return { ...readBlock(vip, ipProtocol, range, ranges), dip: address(dip, "dip"), tenant: label(tenant, "tenant") };
}

function decodeTransition(value: unknown): HealthTransition {
  const [poolId, dipId, healthy, reason] = tuple(value, 4, "a transition");
  return {
    poolId: count(poolId, "poolId") as PoolId,
    dipId: count(dipId, "dipId") as DipId,
    healthy: integer(healthy, 0, 1, "healthy") === 1,
    reason: text(reason, "reason"),
  };
}

function decodeHostStart(value: unknown): { readonly hostId: HostId; readonly incarnation: number } {
  const [hostId, incarnation] = tuple(value, 2, "a host");
  return { hostId: count(hostId, "hostId") as HostId, incarnation: count(incarnation, "incarnation") };
}

function decodeReclaimed(value: unknown): ReclaimRangesCommand["vips"][number] {
  const [vip, hosts] = tuple(value, 2, "a deleted VIP");
  return { vip: address(vip, "vip"), hosts: list(hosts, "hosts", (host) => count(host, "hostId") as HostId) };
}

function decodeDeletion(
  value: unknown,
  level: number,
): { ref: ReturnType<typeof decodeRef>; expectedGeneration: number | null } {
  const [ref, generation] = tuple(value, 2, "a deletion");
  return {
    ref: decodeRef(ref, level),
    expectedGeneration: generation === null ? null : count(generation, "expectedGeneration"),
  };
}
