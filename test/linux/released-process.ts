/**
 * A Host Agent or MUX of a release, for take-over.test.ts. Product, BPF objects and test kit are all the release's own,
 * so the types below are those of release 0.4.0. The process gets a `Start`, and replies when it serves. At the next
 * message it replies with its flows, and ends as for an upgrade.
 */
import { join } from "node:path";
import { pathToFileURL } from "node:url";

interface Pod {
  readonly dips: readonly { readonly routed?: boolean }[];
}

export interface Start {
  /** Folder with the sources of the release. */
  readonly folder: string;
  readonly role: "agent" | "mux";
  readonly hooks: string;
  readonly pods: readonly Pod[];
}

interface Agent {
  readonly io: { setRoster(roster: unknown): void };
  readonly dataplane: { findFlows(filter: object, limit: number, nowMs: number): { readonly flows: unknown } };
  stop(): void;
}

/** Exports of the release, by module. */
interface Modules {
  "test/linux/bare-agent": { BareAgent: { start(options: object): Promise<Agent> } };
  "test/linux/host-site": { CONFIG: object; DIPS: readonly object[]; items(): readonly object[] };
  "test/linux/routed-site": {
    SCOPE: object;
    podItems(pod: Pod, outbound: object): readonly object[];
    rosterOf(held: readonly Pod[]): unknown;
  };
  "test/linux/mux-on-cable": { MuxOnCable: new (items: [], config: object, hooks: string) => object };
  "kubernetes/pods/mux-guard": { writeGuard(uplink: string, own: readonly string[]): Promise<unknown> };
}

const { folder, role, hooks, pods } = await new Promise<Start>((resolve) => process.once("message", resolve));
const load = <Name extends keyof Modules>(name: Name): Promise<Modules[Name]> =>
  import(pathToFileURL(join(folder, `${name}.ts`)).href) as Promise<Modules[Name]>;

async function runAgent(): Promise<void> {
  const { BareAgent } = await load("test/linux/bare-agent");
  const host = await load("test/linux/host-site");
  const node = await load("test/linux/routed-site");
  const agent = await BareAgent.start({
    config: host.CONFIG,
    dips: [...host.DIPS, ...pods.flatMap(({ dips }) => dips)],
    items: [...host.items(), ...pods.flatMap((pod) => node.podItems(pod, node.SCOPE))],
    hooks,
    expectsRoster: true,
  });
  agent.io.setRoster(node.rosterOf(pods.filter(({ dips }) => dips[0]?.routed)));
  process.once("message", () => {
    agent.stop();
    process.send?.(agent.dataplane.findFlows({}, 1_000, performance.now()).flows, () => process.exit());
  });
}

async function runMux(): Promise<void> {
  const { MuxOnCable } = await load("test/linux/mux-on-cable");
  new MuxOnCable([], { hook: "tc" }, hooks);
  await (await load("kubernetes/pods/mux-guard")).writeGuard("eth0", []);
}

process.once("disconnect", () => process.exit());
await (role === "agent" ? runAgent() : runMux());
process.send?.("serves");
