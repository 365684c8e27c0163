/**
 * Programs for backends whose direct traffic bypasses the agent (`host-reply-paths.h`): the server itself, or backends
 * on bridges. The programs stay attached when this process exits, and the next process takes over their maps.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { lastPortOf, type RulePorts } from "../../lib/core/rule-ports.js";
import { LOCAL_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { hostPrefix } from "../../lib/core/prefix.js";
import { addressWords, writeAddress } from "../../lib/packet/address-words.js";
import { interfaceIndex, interfaceNames } from "./network/interfaces.js";
import { close, SystemError } from "../../lib/linux/system.js";
import { type BpfMap, BpfObject } from "../../lib/linux/bpf/bpf.js";
import { demandMap } from "../../lib/linux/bpf/on-demand.js";
import { entriesFor } from "./table-share.js";
import { attachedMaps, HookReconciler, type ProgramFamily, removeFamily } from "./host-hooks.js";
import { addressKey, mapsOf, prefixKey } from "./host-programs.js";
import type { HookKind } from "../../lib/linux/bpf/tc-hook.js";

/** Maps that the next process continues to use. The others have the current rules, which each process writes itself. */
const KEPT_MAPS = ["connections", "further_ways", "direct_callers", "fragments"];
const RULE_MAPS = ["outbound", "scopes", "vips", "inside"];
/** Flow count at which `further_ways` is added. The rest of `connections` is for closed and untracked flows. */
const FLOWS_OF_FIRST_TABLE = LOCAL_BPF.maps.connections.entries / 4;
/** Number of the scope that has no entries, and therefore covers all destinations. */
const EVERYWHERE = 1;
/** Number of the scope that lists `sendFirst` ports, as in `host-reply-paths.h`. */
const SENDING_FIRST = 0;

/** Whether a VIP covers a prefix. The longest prefix decides. DIPs with the same VIPs share one object. */
export type OutboundScope = ReadonlyMap<string, boolean>;

export interface SendingPorts extends RulePorts {
  readonly address: IpAddress;
}

/** Rules for a backend's packets that belong to no VIP's connection. */
export interface LocalRules {
  /** DIPs whose flows to the outside leave with a VIP as source. */
  readonly outbound: ReadonlySet<IpAddress>;
  /** Destinations of the DIPs in `outbound` whose VIPs cover only some destinations. */
  readonly scopes?: ReadonlyMap<IpAddress, OutboundScope>;
  /** UDP ports of rules with `sendFirst`, from which a backend may begin a flow as its VIP. Default: none. */
  readonly sendingFirst?: readonly SendingPorts[];
  readonly vips: ReadonlySet<IpAddress>;
  /** Prefixes, such as "10.0.0.0/8", that the backend reaches with its own address. */
  readonly inside: ReadonlySet<string>;
}

export interface ReplyPathProgramsOptions {
  readonly file: string;
  readonly family: ProgramFamily;
  readonly hooks: HookKind;
  readonly constants?: Uint32Array;
  /** Descriptors of `SHARED_MAPS`, by name. */
  readonly maps: ReadonlyMap<string, number>;
  /** The object's maps beyond those of `host-reply-paths.h`: further `KEPT_MAPS`, and further `RULE_MAPS`. */
  readonly keptMaps?: readonly string[];
  readonly ruleMaps?: readonly string[];
  /** Programs whose connection tables are taken over. Default: those attached to the interfaces. */
  readonly before?: ReplyPathPrograms | undefined;
}

/** A program at an interface. */
export type Attachment = readonly [index: number, program: string];

export class ReplyPathPrograms {
  /** The object that owns the maps. The attached programs may come from a later reload. */
  readonly object: BpfObject;
  readonly #family: ProgramFamily;
  readonly #reconciler: HookReconciler;
  readonly #rules: LocalMaps;
  /** Attachments that the last `keep` asked for; null: it was not called yet. */
  #wanted: readonly Attachment[] | null = null;
  #attached: readonly number[] = [];
  #isLarge = false;
  #state: "without-rules" | "new" | "attached" = "without-rules";

  constructor({
    file,
    family,
    hooks,
    constants,
    maps,
    keptMaps = [],
    ruleMaps = [],
    before,
  }: ReplyPathProgramsOptions) {
    const kept = [...KEPT_MAPS, ...keptMaps];
    const load = (more: Iterable<readonly [string, number]>): BpfObject =>
      new BpfObject(file, constants, new Map([...maps, ...more]));
    const found = before === undefined ? [...attachedMaps(family, interfaceNames().map(interfaceIndex))] : [];
    try {
      this.object = load(before ? mapsOf(before.object, kept) : found.filter(([name]) => kept.includes(name)));
    } finally {
      for (const [, fd] of found) close(fd);
    }
    const reload = (): BpfObject => load(mapsOf(this.object, [...kept, ...RULE_MAPS, ...ruleMaps]));
    this.#family = family;
    this.#reconciler = new HookReconciler({ family, hooks, object: this.object, reload });
    this.#rules = new LocalMaps(this.object);
  }

  /** Indexes of the interfaces that had all their programs after the last `keep`. */
  get attached(): readonly number[] {
    return this.#attached;
  }

  /** Adds the large table `further_ways` when the host has so many flows that `connections` may become too small. */
  fit(flows: number): void {
    if (this.#isLarge || flows < FLOWS_OF_FIRST_TABLE) return;
    this.#isLarge = true; // also if the kernel has no memory for it
    const { further_ways: further } = LOCAL_BPF.maps;
    demandMap(this.object.map("further_ways"), { ...further, entries: entriesFor(further) });
  }

  /** Writes the rules. An earlier agent's programs stay attached until both `setRules` and `keep` have been called. */
  setRules(rules: LocalRules): void {
    this.#rules.replace(rules);
    if (this.#state !== "without-rules") return;
    this.#state = "new";
    try {
      if (this.#wanted !== null) this.keep(this.#wanted);
    } catch {
      // The owner calls `keep` every second, and reports its errors.
    }
  }

  /**
   * Keeps exactly these programs attached. Returns true if other software had removed one or attached in front of it.
   * If attaching fails at one interface, the others are still served, and the first error is thrown.
   */
  keep(wanted: readonly Attachment[]): boolean {
    this.#wanted = wanted;
    if (this.#state === "without-rules") return false;
    const indexes = new Set(wanted.map(([index]) => index));
    if (this.#state === "new") removeFamily(this.#family, (name) => !indexes.has(interfaceIndex(name)));
    this.#state = "attached";
    for (const index of this.#reconciler.interfaces) if (!indexes.has(index)) this.#reconciler.detach(index);
    const errors: unknown[] = [];
    let wasChanged = false;
    for (const [index, program] of wanted) {
      try {
        if (this.#reconciler.keep(index, program) !== "first") wasChanged = true;
      } catch (caught) {
        const hasGone = caught instanceof SystemError && caught.code === "ENODEV"; // e.g. a deleted pod's veth
        if (!hasGone) errors.push(caught);
        indexes.delete(index);
      }
    }
    this.#attached = [...indexes];
    if (errors.length > 0) throw errors[0];
    return wasChanged;
  }

  close(): void {
    this.#reconciler.close();
  }
}

/** Maps with the rules, as the programs of one object read them. */
export class LocalMaps {
  readonly #outbound: NumberMap;
  readonly #scopes: NumberMap;
  readonly #vips: NumberMap;
  readonly #inside: NumberMap;
  readonly #directClients: BpfMap;
  /** Numbers of the scopes in force, by their content. */
  #numbers = new Map<string, number>();
  #lastNumber = EVERYWHERE;

  constructor(object: BpfObject) {
    const keyOfAddress = (address: string): DataView => addressKey(addressWords(address)!); // the Managers checked it
    this.#outbound = new NumberMap(object.map("outbound"), keyOfAddress);
    this.#scopes = new NumberMap(object.map("scopes"), scopeKey);
    this.#vips = new NumberMap(object.map("vips"), keyOfAddress);
    this.#inside = new NumberMap(object.map("inside"), prefixKey);
    this.#directClients = object.map("direct_callers");
  }

  replace({ outbound, scopes = new Map(), sendingFirst = [], vips, inside }: LocalRules): void {
    if (outbound.size + sendingFirst.length > 0) demandMap(this.#directClients, LOCAL_BPF.maps.direct_callers);
    const numbers = this.#number(new Set(scopes.values()));
    const entries = new Map<string, number>();
    for (const [scope, number] of numbers)
      for (const [prefix, isCovered] of scope) entries.set(`${number} ${prefix}`, Number(isCovered));
    for (const ports of sendingFirst)
      for (const block of blocksOf(ports)) entries.set(`${SENDING_FIRST} ${hostPrefix(ports.address)} ${block}`, 1);
    const numberOf = (scope: OutboundScope | undefined): number => (scope && numbers.get(scope)) ?? EVERYWHERE;
    this.#inside.replace(allOf(inside)); // first, so that no internal destination counts as external
    this.#scopes.add(entries);
    this.#vips.replace(allOf(vips));
    this.#outbound.replace(new Map([...outbound].map((dip) => [dip, numberOf(scopes.get(dip))])));
    this.#scopes.replace(entries);
  }

  /** Numbers the scopes. A changed scope gets a new number, so that each DIP switches to it atomically. */
  #number(scopes: ReadonlySet<OutboundScope>): ReadonlyMap<OutboundScope, number> {
    const before = this.#numbers;
    this.#numbers = new Map();
    return new Map(
      [...scopes].map((scope) => {
        const text = [...scope].join();
        const number = this.#numbers.getOrInsertComputed(text, () => before.get(text) ?? ++this.#lastNumber);
        return [scope, number];
      }),
    );
  }
}

const allOf = (keys: ReadonlySet<string>): ReadonlyMap<string, number> => new Map([...keys].map((key) => [key, 1]));

/** Cuts ports into aligned blocks, written like prefixes: "10000/12". */
function* blocksOf(ports: RulePorts): Generator<string, void> {
  for (let port = ports.port, left; (left = lastPortOf(ports) - port + 1) > 0;) {
    const lowBits = 31 - Math.clz32(Math.min(port & -port, left));
    yield `${port}/${16 - lowBits}`;
    port += 2 ** lowBits;
  }
}

/** Key of "number prefix" or "number prefix block" (`struct scope`). */
function scopeKey(text: string): DataView {
  const [number, prefix = "", block = "0/0"] = text.split(" ");
  const [port = 0, portBits = 0] = block.split("/").map(Number);
  const [address = "", bits = "0"] = prefix.split("/");
  const { scope: SCOPE } = LOCAL_BPF.structs;
  const key = new DataView(new ArrayBuffer(SCOPE.sizeof));
  key.setUint32(SCOPE.bits, 32 + Number(bits) + (address.includes(":") ? 0 : 96) + portBits, true);
  key.setUint16(SCOPE.port, port);
  key.setUint32(SCOPE.number, Number(number), true);
  writeAddress(key, SCOPE.address, addressWords(address)!); // the Managers checked it
  return key;
}

/** Map of the kernel with numbers as values. Only its changes are written. */
class NumberMap {
  readonly #map: BpfMap;
  readonly #keyOf: (text: string) => DataView;
  readonly #content = new Map<string, number>();

  constructor(map: BpfMap, keyOf: (text: string) => DataView) {
    this.#map = map;
    this.#keyOf = keyOf;
  }

  add(content: ReadonlyMap<string, number>): void {
    for (const [text, value] of content) {
      if (this.#content.get(text) === value) continue;
      this.#map.set(this.#keyOf(text), Uint32Array.of(value));
      this.#content.set(text, value);
    }
  }

  replace(content: ReadonlyMap<string, number>): void {
    this.add(content);
    for (const text of this.#content.keys()) {
      if (content.has(text)) continue;
      this.#map.delete(this.#keyOf(text));
      this.#content.delete(text);
    }
  }
}
