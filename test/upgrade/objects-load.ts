/** An operator that changes objects continuously, and knows the expected content of each. */
import { AnantaError } from "../../lib/core/errors.js";
import { type ApiObject, type ManagerApi } from "../../sandbox/control/manager-api.js";
import * as methods from "../../manager/api/methods.js";
import type { Env } from "../../lib/runtime/env.js";

const OBJECTS = 12;
const PAUSE_MS = 200;
const LIMITS = { deadlineMs: 20_000, hedgeMs: 1_000 };

export class ObjectsLoad {
  applies = 0;
  /** Number of failed requests by code. Each was repeated. */
  readonly refusals = new Map<string, number>();
  readonly #env: Env;
  readonly #api: ManagerApi;
  /** Newest acknowledged content by name. */
  readonly #answered = new Map<string, string>();
  #running: Promise<void> = Promise.resolve();
  #stopping = false;

  constructor(env: Env, api: ManagerApi) {
    this.#env = env;
    this.#api = api;
  }

  start(): void {
    this.#running = this.#run();
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#running;
  }

  async #run(): Promise<void> {
    const session = this.#api.newSession();
    for (let round = 0; !this.#stopping; round++) {
      const name = `written-${round % OBJECTS}`;
      const members = [{ dip: `10.8.0.${(round % OBJECTS) + 1}`, weight: round % 1_000, port: 8_080 }];
      const object: ApiObject = {
        metadata: { tenant: "default", name, labels: { round: String(round) } },
        backendPool: { members, drainTimeoutSeconds: 60, probe: { protocol: "http", path: `/${round}` } },
      };
      try {
        await this.#api.apply(session, [object], LIMITS);
        this.#answered.set(name, contentOf(object));
        this.applies++;
      } catch (caught) {
        const { code } = AnantaError.from(caught);
        this.refusals.set(code, (this.refusals.get(code) ?? 0) + 1);
        round--;
      }
      await new Promise<void>((resolve) => {
        this.#env.clock.setTimer(PAUSE_MS, resolve);
      });
    }
  }

  /** Names of objects whose content differs from the last acknowledged one. */
  async changed(): Promise<readonly string[]> {
    const changed: string[] = [];
    for (const [name, content] of this.#answered) {
      const ref = { kind: "BackendPool", tenant: "default", name };
      const found = await this.#api
        .any(methods.OPERATOR_GET, { ref }, LIMITS)
        .then(({ object }) => contentOf(object ?? {}))
        .catch((caught: unknown) => AnantaError.from(caught).message);
      if (found !== content) changed.push(`${name}: ${found} instead of ${content}`);
    }
    return changed;
  }
}

const contentOf = ({ metadata, backendPool }: ApiObject): string => {
  const { dip, weight, port } = backendPool?.members?.[0] ?? {};
  const { drainTimeoutSeconds, probe } = backendPool ?? {};
  return JSON.stringify([metadata?.labels, dip, weight, port, drainTimeoutSeconds, probe?.path]);
};

/** Feature level that each kind of the releases needs. */
const LEVELS = {
  Tenant: 1,
  SecurityGroup: 1,
  BackendPool: 1,
  Vip: 1,
  GlobalEndpoint: 4,
  MirrorSession: 5,
  AddressPool: 8,
};
const DAY_MS = 86_400_000;

/** One object of each kind that the example site lacks and that a cluster at this level accepts. */
export function objectsOfLevel(level: number, wallMs: number): readonly ApiObject[] {
  const metadata = { tenant: "default", name: "kept" };
  const globalEndpoint = { dnsName: "kept.example.com", endpoints: [{ name: "west", address: "203.0.113.10" }] };
  // oxlint-disable-next-line no-restricted-globals -- reads no clock
  const until = new Date(wallMs + DAY_MS).toISOString().replace(/\.\d+/, "");
  const mirrorSession = { dip: "10.1.1.1", target: "10.1.3.2", until };
  const addressPool = { addresses: ["203.0.113.200-203.0.113.209"] };
  return [
    { metadata: { name: "kept" }, tenant: {} },
    { metadata, securityGroup: {} },
    ...(level >= LEVELS.GlobalEndpoint ? [{ metadata, globalEndpoint }] : []),
    ...(level >= LEVELS.MirrorSession ? [{ metadata, mirrorSession }] : []),
    ...(level >= LEVELS.AddressPool
      ? [
          { metadata, addressPool },
          { metadata, vip: { addressPool: "kept" } },
        ]
      : []),
  ];
}

/** All objects without their status, to compare before and after. */
export async function specsOf(api: ManagerApi, level: number): Promise<ReadonlyMap<string, string>> {
  const specs = new Map<string, string>();
  for (const [kind, needed] of Object.entries(LEVELS)) {
    if (needed > level) continue;
    const { objects } = await api.any(methods.OPERATOR_LIST, { kind }, LIMITS);
    for (const { status: _status, ...object } of objects ?? [])
      specs.set(`${kind}/${object.metadata?.name ?? ""}`, JSON.stringify(object));
  }
  return specs;
}
