/** A kernel in memory, for tests of what the agent passes to it. */
import {
  type KernelFlows,
  type KernelEndpoint,
  type InheritedFlow,
  type OffloadedFlow,
  type PortLease,
  RECORD_ACKNOWLEDGED,
  RECORD_BYTES,
  RECORD_PACKETS,
  RECORD_WORDS,
  type VipPort,
} from "../../../lib/dataplane/offloaded-flow.js";
import { formatWords } from "../../../lib/packet/address-words.js";
import type { AddressWords } from "../../../lib/packet/ipv6.js";

const text = (words: AddressWords): string => formatWords(words[0], words[1], words[2], words[3]);

/** The kernel as the agent sees it. It stays when an agent ends. */
export class Kernel implements KernelFlows {
  readonly hasAllEndpoints = false;
  leases: readonly PortLease[] = [];
  readonly records = new Uint32Array(40 * RECORD_WORDS);
  muxes: readonly string[] = [];
  /** Endpoints whose new flows it translates. */
  selected: readonly KernelEndpoint[] = [];
  tookOver = false;
  /** Time in ms since the last packet of any flow. */
  idleForMs = 0;
  readonly #flows = new Map<number, { readonly version: number; readonly flow: OffloadedFlow }>();

  add(record: number, version: number, _dipId: number, flow: OffloadedFlow): boolean {
    this.#flows.set(record, { version, flow });
    return true;
  }

  takeUnlogged(): readonly never[] {
    return [];
  }

  findUnlogged(): null {
    return null;
  }

  fit(): boolean {
    return true;
  }

  idleMs(): number {
    return this.idleForMs;
  }

  forget(): void {}
  flush(): void {}
  endConnection(): void {}
  clean(): void {}
  takeStats(): void {}
  setRoom(): void {}
  markCaughtUp(): void {}

  setEndpoints(endpoints: readonly KernelEndpoint[]): void {
    this.selected = endpoints;
  }

  /** "vip > dip" of each of these with TCP. */
  get endpoints(): readonly string[] {
    return this.selected
      .filter(({ protocol }) => protocol === 6)
      .map(({ vip, vipPort, dip, dipPort }) => `${text(vip)}:${vipPort} > ${text(dip)}:${dipPort}`);
  }

  hasLease({ vip, protocol, vipPort }: VipPort): boolean {
    return this.leases.some((one) => text(one.vip) === text(vip) && one.protocol === protocol && one.port === vipPort);
  }

  setLeases(leases: readonly PortLease[]): void {
    this.leases = leases;
  }

  setMuxes(muxes: readonly AddressWords[]): void {
    this.muxes = muxes.map(text);
  }

  inherited(): readonly InheritedFlow[] {
    return this.#offloaded().map(([record, { version, flow }]) => ({
      read: () => flow,
      record,
      version,
      idleMs: 1_000,
    }));
  }

  /** "remote > vip > dip" of each flow that it translates. */
  get flows(): readonly string[] {
    return this.#offloaded().map(([, { flow }]) => {
      const { remote, remotePort, vip, vipPort, dip, dipPort } = flow;
      return `${text(remote)}:${remotePort} > ${text(vip)}:${vipPort} > ${text(dip)}:${dipPort}`;
    });
  }

  /** Locator of each flow's backend. */
  get locators(): readonly (string | null)[] {
    return this.#offloaded().map(([, { flow }]) => (flow.locator === null ? null : text(flow.locator)));
  }

  /** Counts packets of the first flow in each direction. */
  pass(fromRemote: number, fromBackend: number, acknowledged: readonly [number, number] = [0, 0]): void {
    const at = this.#offloaded()[0]![0] * RECORD_WORDS;
    this.records[at + RECORD_PACKETS]! += fromRemote;
    this.records[at + RECORD_PACKETS + 2]! += fromBackend;
    this.records[at + RECORD_BYTES]! += 1_000 * fromRemote;
    this.records[at + RECORD_BYTES + 2]! += 1_000 * fromBackend;
    this.records.set(acknowledged, at + RECORD_ACKNOWLEDGED);
  }

  #offloaded(): readonly [number, { readonly version: number; readonly flow: OffloadedFlow }][] {
    return [...this.#flows].filter(([record, { version }]) => this.records[record * RECORD_WORDS] === version);
  }
}
