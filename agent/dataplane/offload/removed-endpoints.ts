/** Remembers the kernel's lately removed TCP endpoints, by which their unlogged flows can still be found. */
import { groupBy } from "../../../lib/core/group-by.js";
import type { BackendPort, KernelEndpoint } from "../../../lib/dataplane/offloaded-flow.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import type { AddressWords } from "../../../lib/packet/ipv6.js";

/** Time in ms for which they are remembered. Their clients have repeated their segments by then. */
const REMOVED_MS = 30_000;

const nameOf = (each: KernelEndpoint): string => [each.dipId, each.vipId, each.vipPort, each.range?.portCount].join();

export class RemovedEndpoints {
  #present: readonly KernelEndpoint[] = [];
  #names: ReadonlySet<string> = new Set();
  readonly #removals: { readonly byVip: ReadonlyMap<string, KernelEndpoint[]>; readonly untilMs: number }[] = [];

  /** Call it with the kernel's endpoints after each change. */
  follow(endpoints: readonly KernelEndpoint[], nowMs: number): void {
    const before = this.#present;
    this.#present = endpoints.filter(({ protocol }) => protocol === PROTOCOL_TCP);
    this.#names = new Set(this.#present.map(nameOf));
    const removed = before.filter((endpoint) => !this.#names.has(nameOf(endpoint)));
    const byVip = groupBy(removed, ({ vip }) => vip.join());
    if (byVip.size > 0) this.#removals.push({ byVip, untilMs: nowMs + REMOVED_MS });
  }

  tick(nowMs: number): void {
    while (nowMs >= (this.#removals[0]?.untilMs ?? Infinity)) this.#removals.shift();
  }

  get isEmpty(): boolean {
    return this.#removals.length === 0;
  }

  /** Returns where they have led this port of a VIP. */
  at(vip: AddressWords, port: number): readonly BackendPort[] {
    const name = vip.join();
    return this.#removals
      .flatMap(({ byVip }) => byVip.get(name) ?? [])
      .filter(({ vipPort, range }) => port >= vipPort && port < vipPort + (range?.portCount ?? 1))
      .filter((endpoint) => !this.#names.has(nameOf(endpoint))) // else it has come back
      .map(({ dipId, dip, dipPort, vipPort }) => ({ dipId, dip, dipPort: dipPort + port - vipPort }));
  }
}
