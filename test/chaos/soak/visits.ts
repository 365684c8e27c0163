/**
 * Things that come and go. Each visit uses names, addresses, a connection and sessions that were never used before, so
 * that whatever the site keeps of a visit adds up:
 *
 *     a host registers its backends --> they join a lasting pool and get SNAT ports, which they never release
 *     --> a pool and a VIP are created on the site's own hosts, and watched --> all is deleted, the host is fenced
 */
import { operator, snat } from "../../../lib/client/methods.js";
import { type ApiObject, ObjectClient } from "../../../lib/client/object-client.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { hex } from "../../../lib/core/hex.js";
import type { EmbeddedSite } from "../../../sandbox/embedded-site.js";
import { BACKEND_PORT } from "../../../sandbox/site.js";
import { dipsOf } from "../shop.js";

export const BACKENDS_PER_VISIT = 8;
/** Time in ms from the begin of one visit to that of the next, unless the visit takes longer. */
const VISIT_MS = 2_000;
/** Time limit in ms of one request, which includes its repetitions: enough for a very busy machine. */
const REQUEST_MS = 60_000;
const TCP = 6;
const LASTING = "visitors";

const named = (name: string, spec: Omit<ApiObject, "metadata">): ApiObject => ({
  metadata: { tenant: "default", name },
  ...spec,
});
const pool = (name: string, dips: readonly string[]): ApiObject =>
  named(name, { backendPool: { members: dips.map((dip) => ({ dip })) } });

/** Objects that outlast all visits. */
export const visitObjects = (): readonly ApiObject[] => [
  pool(LASTING, []),
  named(LASTING, { vip: { address: "203.0.113.40", outbound: { pools: [LASTING], maxPorts: 1_024 } } }),
];

export class Visits {
  /** Number of completed visits. */
  count = 0;
  /** Number of answered requests. */
  requests = 0;
  /** One line for each visit that failed. */
  readonly failures: string[] = [];
  readonly #site: EmbeddedSite;

  constructor(site: EmbeddedSite) {
    this.#site = site;
  }

  async run(untilMs: number): Promise<void> {
    const { env, api } = this.#site;
    for (let number = 1; env.clock.nowMs() < untilMs; number++) {
      const nextMs = env.clock.nowMs() + VISIT_MS;
      const first = number % api.endpoints.length;
      const endpoints = [...api.endpoints.slice(first), ...api.endpoints.slice(0, first)];
      const client = new ObjectClient({ env, endpoints, timeoutMs: REQUEST_MS, waitForReady: true });
      try {
        await this.#visit(client, number);
        this.count++;
      } catch (caught) {
        this.failures.push(`visit ${number} failed: ${AnantaError.from(caught).message}`);
      } finally {
        client.close();
      }
      await this.#site.pause(Math.max(0, nextMs - env.clock.nowMs()));
    }
  }

  /** `number`: below 65,536, which a day does not reach. */
  async #visit(client: ObjectClient, number: number): Promise<void> {
    const { env, plan } = this.#site;
    const name = `visit-${number}`;
    const [high, low] = [number >> 8, number & 255];
    const dips = Array.from({ length: BACKENDS_PER_VISIT }, (_, at) => `10.${100 + at}.${high}.${low}`);
    const backends = dips.map((address) => ({ tenant: "default", address }));
    const { response } = await this.#counted(
      client.change(snat.register, { host: name, bootId: hex(env.entropy(16)), dips: backends }),
    );
    await this.#counted(client.apply([pool(LASTING, dips)]));
    const wanted = { host: name, incarnation: response.incarnation, tenant: "default", protocol: TCP, ports: 8 };
    await Promise.all(dips.map((dip) => this.#counted(client.change(snat.allocate, { ...wanted, dip }))));

    const rule = { name: "web", protocol: TCP, port: 80, pool: name, backendPort: BACKEND_PORT };
    const vip = named(name, { vip: { address: `198.18.${high}.${low}`, rules: [rule] } });
    await this.#counted(client.apply([pool(name, dipsOf(plan, "green")), vip]));
    const watching = new AbortController();
    await this.#counted(client.watch({ kind: "Vip", signal: watching.signal }, { event: () => watching.abort() }));
    await this.#counted(client.delete((["Vip", "BackendPool"] as const).map((kind) => ({ kind, name }))));

    await this.#counted(client.change(operator.fenceHost, { host: name, reason: "its visit is over" }));
    if (number % 2 === 0) await this.#counted(client.change(operator.removeHost, { name })); // the site forgets the others
  }

  async #counted<Answer>(request: Promise<Answer>): Promise<Answer> {
    const answer = await request;
    this.requests++;
    return answer;
  }
}
