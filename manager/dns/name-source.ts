/**
 * Names that the DNS server of this replica answers for. Each source reads the replicated state: it keeps no records of
 * its own and never waits.
 *
 * Names are absolute, in lower case, without a trailing dot, and in ASCII (international names as "xn--" labels), for
 * example "sql.global.example.com".
 */
import type { IpAddress } from "../../lib/core/brands.js";

export interface NameSource {
  /**
   * Number that changes whenever `find` or `names` may give another result. The server keeps encoded answers until
   * then, so it should not change with entries that concern no name, such as SNAT grants.
   */
  readonly revision: number;
  /** Answer for a name; null: the source does not have the name. Called once per name and revision, not per query. */
  find(name: string): NameAnswer | null;
  /** All names that `find` has an answer for, each once, in any order. */
  names(): Iterable<string>;
  /**
   * Reports whether a name of the source ends with `.${name}`. A source with very many names should have this method.
   * Otherwise the server reads `names` after each new revision.
   */
  hasNamesBelow?(name: string): boolean;
}

export interface NameAnswer {
  /** Time in seconds, 0..86400, for which resolvers may keep the answer. */
  readonly ttlSeconds: number;
  /**
   * Records of the name. Empty: the name exists and has no address now. A host name becomes a CNAME, which can only be
   * alone: if the first record is a host name, the answer has only that one. Otherwise it has all addresses.
   */
  readonly records: readonly NameRecord[];
  /**
   * One weight for each record, integers above 0. The server then answers each query with one record, drawn by weight.
   * Absent: each answer has all records.
   */
  readonly weights?: readonly number[];
}

export type NameRecord = { readonly address: IpAddress } | { readonly hostName: string };
