/**
 * Answers for all names of the zones, as encoded records. They are encoded when a name is first asked for. After the
 * revision of a name source changes, the next query compares the name's answer, and encodes it again if it differs.
 * Only names that exist are kept, so that a flood of queries for other names does not fill the memory.
 *
 * A name is looked up first among the zone's name servers, then in the sources in their order. A name without
 * records but with names below it exists, too (RFC 8020).
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { isWithin } from "../../lib/documents/dns-name.js";
import type { NameAnswer, NameRecord, NameSource } from "./name-source.js";
import { RCODE, TYPE } from "./query.js";
import * as records from "./records.js";
import { type Body, NoName, bodyOf, nameServersOf, negativeSoa, noData } from "./response-body.js";
import { type Zone, ZONE_TTL_SECONDS } from "./zone.js";

/** Possible bodies of a response. Each query gets one of them, drawn by weight. */
export interface Choice {
  readonly bodies: readonly Body[];
  /** Sum of the weights up to each body; empty: there is one body. */
  readonly sums: readonly number[];
}

interface NameAnswers {
  /** Answer that is encoded here. */
  readonly from: NameAnswer;
  /** Value of `ZoneAnswers.#generation` when `from` was last compared with the source's answer. */
  checkedIn: number;
  readonly byType: ReadonlyMap<number, Choice>;
  readonly otherTypes: Choice;
}

/** Cache size above which the next change clears the cache, to evict names that no longer exist. */
const NAMES_MAX = 100_000;
/** Maximum number of aliases that one answer follows within the zones. */
const ALIASES_MAX = 8;
const ADDRESS_TYPES = [TYPE.A, TYPE.AAAA] as const;
type AddressType = (typeof ADDRESS_TYPES)[number];

const only = (body: Body): Choice => ({ bodies: [body], sums: [] });
const typeOf = (address: IpAddress): AddressType => (address.includes(":") ? TYPE.AAAA : TYPE.A);
const isAlias = (record: NameRecord | undefined): record is { readonly hostName: string } =>
  record !== undefined && "hostName" in record;

export class ZoneAnswers {
  readonly #zones: readonly Zone[];
  readonly #sources: readonly NameSource[];
  readonly #nameServers = new Map<string, readonly IpAddress[]>();
  readonly #noNames: ReadonlyMap<Zone, NoName>;
  #revisions: number[] = [];
  /** Number of changes of any source. */
  #generation = 0;
  /** Answers by name, as in `Query.key`. */
  readonly #answers = new Map<string, NameAnswers>();
  /** Parent domains of the name servers and of names in sources without `hasNamesBelow`; null: not computed yet. */
  #parents: ReadonlySet<string> | null = null;

  constructor(zones: readonly Zone[], sources: readonly NameSource[]) {
    this.#zones = zones;
    this.#sources = sources;
    this.#noNames = new Map(zones.map((zone) => [zone, new NoName(zone)]));
    for (const zone of zones)
      for (const { name, addresses } of zone.nameServers)
        if (isWithin(name, zone.name)) this.#nameServers.set(name, addresses);
  }

  /** Returns the possible bodies for a question, or null when its name is in none of the zones. */
  find(key: string, type: number): Choice | null {
    this.#noteChanges();
    let answers = this.#answers.get(key);
    if (answers?.checkedIn !== this.#generation) {
      const name = dotted(key);
      const zone = this.#zoneOf(name);
      if (zone === undefined) return null;
      const answer = this.#answerOf(name, zone);
      if (answer === null) this.#answers.delete(key);
      if (answer === null) return only(this.#noNames.get(zone)!.bodyFor(key)); // each zone has one
      if (answers !== undefined && isSame(answers.from, answer)) answers.checkedIn = this.#generation;
      else answers = this.#encode(name, zone, answer);
      this.#answers.set(key, answers);
    }
    return answers.byType.get(type) ?? answers.otherTypes;
  }

  #noteChanges(): void {
    if (this.#sources.every(({ revision }, at) => revision === this.#revisions[at])) return;
    this.#revisions = this.#sources.map(({ revision }) => revision);
    this.#generation++;
    if (this.#answers.size > NAMES_MAX) this.#answers.clear();
    this.#parents = null;
  }

  #zoneOf(name: string): Zone | undefined {
    return this.#zones.find((zone) => isWithin(name, zone.name));
  }

  /** Returns the answer for a name of the zone; null: the name does not exist. */
  #answerOf(name: string, zone: Zone): NameAnswer | null {
    const addresses = this.#nameServers.get(name);
    if (addresses !== undefined)
      return { ttlSeconds: ZONE_TTL_SECONDS, records: addresses.map((address) => ({ address })) };
    for (const source of this.#sources) {
      const answer = source.find(name);
      if (answer !== null) return answer;
    }
    const exists = name === zone.name || this.#hasNamesBelow(name);
    return exists ? { ttlSeconds: zone.negativeTtlSeconds, records: [] } : null;
  }

  #hasNamesBelow(name: string): boolean {
    if (this.#sources.some((source) => source.hasNamesBelow?.(name) === true)) return true;
    this.#parents ??= this.#findParents();
    return this.#parents.has(name);
  }

  #findParents(): ReadonlySet<string> {
    const parents = new Set<string>();
    const addAbove = (name: string): void => {
      for (let dot = name.indexOf("."); dot >= 0; dot = name.indexOf(".", dot + 1)) parents.add(name.slice(dot + 1));
    };
    for (const name of this.#nameServers.keys()) addAbove(name);
    for (const source of this.#sources)
      if (source.hasNamesBelow === undefined) for (const name of source.names()) addAbove(name);
    return parents;
  }

  #encode(name: string, zone: Zone, answer: NameAnswer): NameAnswers {
    const byType = new Map<number, Choice>();
    const isTop = name === zone.name;
    if (isTop) {
      byType.set(TYPE.SOA, only(bodyOf([records.recordOfQuestion(records.soaRecord(zone))])));
      byType.set(TYPE.NS, only(nameServersOf(zone)));
    }
    // The apex of a zone has SOA and NS records, so it cannot be an alias (RFC 1034 §3.6.2).
    const usable = isTop ? { ...answer, ...withoutAliases(answer) } : answer;
    for (const type of ADDRESS_TYPES) byType.set(type, this.#choose(usable, type, name, zone));
    const isAddress = usable.records.some((record) => !isAlias(record));
    const otherTypes =
      isAddress || usable.records.length === 0
        ? only(noData(name, zone, answer.ttlSeconds))
        : this.#choose(usable, null, name, zone);
    const anyType = byType.get(TYPE.SOA) ?? (isAddress ? this.#firstOf(byType) : null) ?? otherTypes;
    byType.set(TYPE.ANY, anyType); // RFC 8482: one record set
    return { from: answer, checkedIn: this.#generation, byType, otherTypes };
  }

  #firstOf(byType: ReadonlyMap<number, Choice>): Choice | undefined {
    return ADDRESS_TYPES.map((type) => byType.get(type)).find((choice) => (choice?.bodies[0]?.answers ?? 0) > 0);
  }

  /** Bodies for one type of address, or for all other types (null). */
  #choose(
    { ttlSeconds, records: all, weights }: NameAnswer,
    type: AddressType | null,
    name: string,
    zone: Zone,
  ): Choice {
    const encode = (chosen: readonly NameRecord[]): Body => {
      const [first] = chosen;
      if (first === undefined) return noData(name, zone, ttlSeconds);
      if (isAlias(first)) return this.#alias(first.hostName, type, ttlSeconds);
      return bodyOf(
        chosen.flatMap((record) =>
          isAlias(record) ? [] : records.recordOfQuestion(records.addressRecord(name, record.address, ttlSeconds)),
        ),
      );
    };
    const fits = (record: NameRecord): boolean => !isAlias(record) && typeOf(record.address) === type;
    if (weights === undefined) return only(encode(isAlias(all[0]) ? all : all.filter(fits)));
    // Resolvers cache an alias for all types (RFC 1034 §3.6.2), so its probability must not depend on the query type.
    // The addresses of this type share the total weight of the addresses of both families.
    const weighted = all.map((record, at) => ({ chosen: [record], weight: weights[at] ?? 1 }));
    const those = (has: (record: NameRecord) => boolean) => weighted.filter(({ chosen }) => chosen.every(has));
    const total = (some: typeof weighted): number => some.reduce((sum, { weight }) => sum + weight, 0);
    const ofAddresses = total(those((record) => !isAlias(record)));
    const fitting = all.some(fits) ? those(fits) : [{ chosen: [], weight: 1 }];
    const drawn = [
      ...fitting.map(({ chosen, weight }) => ({ chosen, weight: weight * ofAddresses })),
      ...those(isAlias).map(({ chosen, weight }) => ({ chosen, weight: weight * total(fitting) })),
    ].filter(({ weight }) => weight > 0);
    if (drawn.length <= 1) return only(encode(drawn[0]?.chosen ?? []));
    let sum = 0;
    return { bodies: drawn.map(({ chosen }) => encode(chosen)), sums: drawn.map(({ weight }) => (sum += weight)) };
  }

  /**
   * Encodes a CNAME for the question's name, and follows the chain as long as it stays in the zones. It stops at a
   * target that is answered by weight: resolvers query that target, and each query gets its own random draw.
   */
  #alias(hostName: string, type: AddressType | null, ttlSeconds: number): Body {
    const answers = [records.recordOfQuestion(records.cnameRecord("", hostName, ttlSeconds))];
    let name = hostName;
    for (let aliases = 1; type !== null && aliases < ALIASES_MAX; aliases++) {
      const zone = this.#zoneOf(name);
      if (zone === undefined) break;
      const answer = this.#answerOf(name, zone);
      if (answer === null) return bodyOf(answers, [negativeSoa(zone, zone.negativeTtlSeconds)], RCODE.noName);
      if (answer.weights !== undefined) break;
      const [first] = answer.records;
      if (isAlias(first)) {
        answers.push(records.fullRecord(records.cnameRecord(name, first.hostName, answer.ttlSeconds)));
        name = first.hostName;
        continue;
      }
      const found = answer.records.flatMap((record) =>
        isAlias(record) || typeOf(record.address) !== type
          ? []
          : records.fullRecord(records.addressRecord(name, record.address, answer.ttlSeconds)),
      );
      return found.length > 0
        ? bodyOf([...answers, ...found])
        : bodyOf(answers, [negativeSoa(zone, answer.ttlSeconds)]);
    }
    return bodyOf(answers);
  }
}

/** True if both answers encode to the same bytes. False with any alias, whose target's answer may have changed. */
function isSame(a: NameAnswer, b: NameAnswer): boolean {
  return (
    a.ttlSeconds === b.ttlSeconds &&
    a.records.length === b.records.length &&
    a.weights?.join() === b.weights?.join() &&
    a.records.every((record, at) => {
      const other = b.records[at];
      return "address" in record && other !== undefined && "address" in other && record.address === other.address;
    })
  );
}

function withoutAliases({ records: all, weights }: NameAnswer): Pick<NameAnswer, "records" | "weights"> {
  const kept = all.flatMap((record, at) => (isAlias(record) ? [] : [{ record, weight: weights?.[at] ?? 1 }]));
  const left = { records: kept.map(({ record }) => record) };
  return weights === undefined ? left : { ...left, weights: kept.map(({ weight }) => weight) };
}

/** Converts a name in wire format to text. A dot within a label becomes a character that no name has. */
function dotted(key: string): string {
  const labels: string[] = [];
  for (let at = 0; at < key.length - 1; at += key.charCodeAt(at) + 1)
    labels.push(key.slice(at + 1, at + 1 + key.charCodeAt(at)).replaceAll(".", "\0"));
  return labels.join(".");
}
