/**
 * Names of global endpoints for the DNS server: each is answered with the endpoints that clients may be sent to now.
 */
import { parseIpAddress } from "../../lib/core/address.js";
import type { NameAnswer, NameSource } from "../dns/name-source.js";
import { candidates } from "../state/regions/routing.js";
import type { StateMachine } from "../state/state-machine.js";

type Facts = Pick<StateMachine, "endpointHealth" | "globalEndpointNamed" | "globalEndpoints" | "regionRevision">;

export class GlobalNames implements NameSource {
  readonly #state: Facts;

  constructor(state: Facts) {
    this.#state = state;
  }

  get revision(): number {
    return this.#state.regionRevision;
  }

  find(name: string): NameAnswer | null {
    const object = this.#state.globalEndpointNamed(name);
    if (object === null || object.deleting) return null;
    const { ref, spec } = object;
    const endpoints = candidates(spec, (endpoint) => this.#state.endpointHealth(ref.tenant, ref.name, endpoint));
    return {
      ttlSeconds: spec.ttlSeconds,
      records: endpoints.map(({ address }) => {
        const parsed = parseIpAddress(address);
        return parsed === null ? { hostName: address } : { address: parsed };
      }),
      ...(spec.routing === "weight" && endpoints.length > 0 ? { weights: endpoints.map(({ weight }) => weight) } : {}),
    };
  }

  *names(): Iterable<string> {
    for (const { spec, deleting } of this.#state.globalEndpoints()) if (!deleting) yield spec.dnsName;
  }
}
