/**
 * The plan of a site on virtual time, and its MUXes and Host Agents. Each process has a machine with its name.
 * `WholeSite` starts them for scenarios, and `SimSite` keeps them running under the simulator's faults.
 */
import { type Agent, type AgentOutside, createAgent } from "../../agent/agent.js";
import { agentConfig, type AgentOptions } from "../../agent/config.js";
import { Fabric } from "../../sandbox/fabric.js";
import { HashServer } from "../../sandbox/bulk-transfer.js";
import { identityEcho, IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT, BACKEND_UDP_PORT, BULK_PORT, planSite, type SitePlan } from "../../sandbox/site.js";
import { formatIpv4, parseIpAddress } from "../../lib/core/address.js";
import type { IpAddress, Ipv4 } from "../../lib/core/brands.js";
import { given } from "../../lib/core/present.js";
import type { Env } from "../../lib/runtime/env.js";
import { muxConfig, type MuxOptions } from "../../mux/config.js";
import { createMux, type Mux, type MuxParts } from "../../mux/mux.js";
import type { MachineKernel } from "../kit/fake-datagrams.js";
import type { VirtualWorld } from "../kit/virtual-world.js";
import type { SiteKernels } from "./kernel/site-kernels.js";
import { addressesOf, CLUSTER_ID } from "./virtual-managers.js";

let Kernels: typeof SiteKernels | null = null;

/** Gives the MUXes and hosts of all later sites their eBPF programs. That needs Linux and root. */
export async function useKernel(): Promise<void> {
  Kernels = (await import("./kernel/site-kernels.js")).SiteKernels;
}

export const usesKernel = (): boolean => Kernels !== null;

/** Returns the programs for a new site; null: its processes forward all packets. */
export const siteKernels = (kernelOf: (env: Env) => MachineKernel): SiteKernels | null =>
  Kernels && new Kernels(kernelOf);

export interface BackendPlan {
  readonly dip: string;
  /** Default: "default". */
  readonly tenant?: string;
  /** Default: the DIP. */
  readonly locator?: string;
  /** Default: none. */
  readonly identity?: string;
}

export interface SiteShape {
  /** Backends of each host. A text is a DIP of the default tenant. Hosts are named "host-1" and so on. */
  readonly hosts: readonly (readonly (BackendPlan | string)[])[];
  /** Number of MUXes. Default `MUXES`. */
  readonly muxes?: number;
  /** Number of Manager replicas. Default 3. */
  readonly managers?: number;
  /** Number of IPv4 clients, from 198.51.100.10 on. Default 20. */
  readonly clients?: number;
  /** Number of IPv6 clients, from 2001:db8:51::1 on. Default 6. */
  readonly clientsIpv6?: number;
  /**
   * Addresses of backends without an agent, which hang at the router. If there is this list, each host also has its
   * server as a DIP, with the addresses of `serverAddresses`, and can carry them.
   */
  readonly agentless?: readonly string[];
}

/** Typical number of MUXes in a pool (Ananta §3.3). */
export const MUXES = 8;

/** Tables for some hundred backends. Those of the product take half a second to create for each process. */
export const MUX_LAYOUT = {
  vips: 64,
  pools: 64,
  dips: 256,
  members: 1_024,
  nats: 256,
  trustedFlows: 16_384,
  untrustedFlows: 16_384,
  fragments: 64,
  heldFragments: 16,
};
export const AGENT_LAYOUT = {
  dips: 16,
  counters: 320,
  endpoints: 256,
  outbounds: 64,
  ranges: 16_384,
  rules: 256,
  owners: 512,
  flows: 16_384,
  endedFlows: 16_384,
  fragments: 64,
  heldFragments: 16,
  held: 1_024,
  heldPerDip: 512,
};

export function address(text: string): IpAddress {
  const parsed = parseIpAddress(text);
  if (parsed === null) throw new Error(`${text} is no IP address`);
  return parsed;
}

export const muxPlan = (n: number) => ({
  name: `mux-${n}`,
  address: address(`10.255.0.${n}`),
  addressIpv6: address(`2001:db8:255::${n}`),
  wire: `mux-${n}:8000`,
  ops: "",
});

/** Addresses of the server of host n in a site with agentless backends. */
export const serverAddresses = (n: number): readonly [ipv4: IpAddress, ipv6: IpAddress] => [
  address(`10.254.0.${n}`),
  address(`2001:db8:254::${n}`),
];

export const hostPlan = (n: number, backends: readonly (BackendPlan | string)[], canCarry = false) => ({
  server: canCarry ? serverAddresses(n) : [],
  name: `host-${n}`,
  wire: `host-${n}:8000`,
  vmListen: `host-${n}:8001`,
  ops: "",
  backends: backends.map((backend, at) => {
    const {
      dip,
      tenant = "default",
      locator = dip,
      identity,
    } = typeof backend === "string" ? { dip: backend } : backend;
    const nic = `machine-${n}-${at + 1}-${tenant}:8002`;
    return { dip: address(dip), tenant, locator: locator as IpAddress, nic, ...given({ identity }) };
  }),
});

type MuxPlan = ReturnType<typeof muxPlan>;
type HostPlan = ReturnType<typeof hostPlan>;

export class VirtualSite {
  readonly plan: Omit<SitePlan, "muxes" | "hosts"> &
    Readonly<{ muxes: readonly MuxPlan[]; hosts: readonly HostPlan[] }>;
  /** API addresses of the replicas that found the cluster. */
  readonly apiAddresses: readonly string[];
  /** Null: the processes forward all packets, or the fabric has not started. */
  kernels: SiteKernels | null = null;
  readonly #agentless: readonly IpAddress[];

  constructor({ hosts, muxes = MUXES, managers = 3, clients = 20, clientsIpv6 = 6, agentless }: SiteShape) {
    const upTo = (count: number): readonly number[] => Array.from({ length: count }, (_, index) => index + 1);
    this.apiAddresses = upTo(managers).map((id) => addressesOf(id).apiAddress);
    const builtIn = planSite(7_400);
    const hostPlans = hosts.map((backends, at) => hostPlan(at + 1, backends, agentless !== undefined));
    this.#agentless = (agentless ?? []).map(address);
    this.plan = {
      ...builtIn,
      servers: [...builtIn.servers, ...this.#agentless],
      visitors: [...builtIn.visitors, ...hostPlans.map(({ server, wire }) => ({ addresses: server, wire }))],
      router: "router:8000",
      muxes: upTo(muxes).map(muxPlan),
      hosts: hostPlans,
      clients: upTo(clients).map((n) => formatIpv4((0xc633_6409 + n) as Ipv4)), // one /16 after the other
      clientsIpv6: upTo(clientsIpv6).map((n) => address(`2001:db8:51::${n.toString(16)}`)),
    };
  }

  /** Starts the router with its clients, servers and backends. `kernelOf`: lets a caller watch what programs send. */
  async startFabric(world: VirtualWorld, kernelOf = (env: Env): MachineKernel => world.kernelOf(env)): Promise<Fabric> {
    this.kernels = siteKernels(kernelOf);
    const fabric = await world.run(Fabric.start(world.env("fabric"), this.plan, { ecmp: "plain" }));
    for (const backend of fabric.servers.filter((server) => this.#agentless.includes(server.address))) {
      backend.listen(BACKEND_PORT, new IdentityServer());
      backend.listen(BULK_PORT, new HashServer());
      backend.listenUdp(BACKEND_UDP_PORT, identityEcho);
    }
    return fabric;
  }

  /** `options` replace the settings that follow from the plan. */
  createMux(env: Env, planned: MuxPlan, options: Partial<MuxOptions> = {}, parts: MuxParts = {}): Mux {
    const config = muxConfig({
      name: planned.name,
      clusterId: CLUSTER_ID,
      managers: this.apiAddresses,
      address: planned.address,
      addressIpv6: planned.addressIpv6,
      capacity: { rules: 256, snatRanges: 16_384 },
      io: { kind: "fabric", listen: planned.wire, router: this.plan.router },
      ...options,
    });
    const { kernels } = this;
    const withPrograms: MuxParts = kernels === null ? {} : { forwarder: (load) => kernels.ofMux(env, config, load) };
    return createMux(env, config, { layout: MUX_LAYOUT, ...withPrograms, ...parts });
  }

  /** `options` replace the settings that follow from the plan. */
  createAgent(env: Env, planned: HostPlan, outside: AgentOutside, options: Partial<AgentOptions> = {}): Agent {
    const config = agentConfig({
      name: planned.name,
      clusterId: CLUSTER_ID,
      managers: this.apiAddresses,
      dataFolder: `/data/${planned.name}`,
      dips: [
        ...planned.backends.map(({ dip, ...backend }) => ({ ...backend, address: dip })),
        ...planned.server.map((own) => ({ address: own })),
      ],
      io: { kind: "fabric", listen: planned.wire, router: this.plan.router, vmListen: planned.vmListen },
      ...options,
    });
    return createAgent(env, config, {
      layout: AGENT_LAYOUT,
      ...given({ io: this.kernels?.ofHost(env, config) }),
      ...outside,
    });
  }
}
