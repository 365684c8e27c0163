/** Starts the processes of Ananta, each with settings as an operator would write them. */
import { writeFileSync } from "node:fs";
import { resolve } from "node:path";
import type { Settings } from "../../../cli/site/site-schema.js";
import { DEADLINE_SECONDS, on } from "./commands.js";
import { ALL_BACKENDS, BRIDGE, GATEWAY, inFolder, type Backend } from "./plan.js";
import { signal, startProcess } from "./processes.js";
import { connectionOfOperator, OPS_ADDRESS, settingsOn } from "./site-file.js";

export const program = (role: string): string => resolve("dist", role, "main.js");

const settingsFile = (name: string): string => inFolder(`${name}.json`);

const writeSettings = (name: string, settings: object): void =>
  writeFileSync(settingsFile(name), `${JSON.stringify(settings, null, 2)}\n`);

function startWith(name: string, server: string, role: string, settings: object): void {
  writeSettings(name, settings);
  startProcess(name, server, ["node", program(role), "--config", settingsFile(name)]);
}

/** `own`: settings that only this Manager has. */
export function startManager(n: number, own: Settings = {}): void {
  const settings = { ...settingsOn(`manager-${n}`, "manager"), ...own, bootstrap: true };
  startWith(`manager${n}`, "managers", "manager", settings);
}

/** How a MUX announces its VIPs to the router. */
export type Routes = "bgp" | "kernel" | "layer2";

export interface MuxOptions {
  readonly routes?: Routes;
  readonly bfd?: boolean;
  readonly fast?: boolean;
  readonly packetsPerSecondMax?: number;
  readonly tunnel?: "udp" | "ip-in-ip";
}

/** MUX 2 uses XDP, as on a NIC. */
export function startMux(
  n: number,
  { routes = "bgp", bfd = true, fast = true, packetsPerSecondMax = 0, tunnel }: MuxOptions = {},
): void {
  const own = {
    packetsPerSecondMax,
    ...(tunnel === undefined ? {} : { tunnel }),
    io: { fast, hook: n === 2 ? "xdp" : "auto" },
    routes: { kind: routes, ...(routes === "bgp" && bfd ? { bfd: {} } : {}) },
  };
  startWith(`mux${n}`, `mux${n}`, "mux", settingsOn(`mux-${n}`, "mux", own));
}

/** Returns the settings of a Host Agent with the current backends of its host. */
const agentSettings = (n: number, backends: readonly Backend[], fast = true, flowRecords?: number): object =>
  settingsOn(`host-${n}`, "agent", {
    ...(flowRecords === undefined ? {} : { flowRecords }),
    io: { gateways: [GATEWAY.ipv4, GATEWAY.ipv6], fast },
    dips: backends.flatMap(({ name, link, ipv4, ipv6, tenant, locator }) => {
      const nic = link === "bridge" ? BRIDGE.name : name;
      const common = { ...(tenant === undefined ? {} : { tenant }), ...(link === null ? {} : { nic }) };
      return [
        { address: ipv4, ...(locator === undefined ? {} : { locator }), ...common },
        { address: ipv6, ...common },
      ];
    }),
  });

interface AgentVariant {
  /** The kernel forwards offloaded flows. */
  readonly fast?: boolean;
  readonly flowRecords?: number | undefined;
}

export function startAgent(
  n: number,
  all: readonly Backend[] = ALL_BACKENDS,
  { fast = true, flowRecords }: AgentVariant = {},
): void {
  const backends = all.filter(({ host }) => host === n);
  startWith(`host${n}`, `host${n}`, "agent", agentSettings(n, backends, fast, flowRecords));
}

/** Changes the backends of a running agent, which reads its settings again at SIGHUP. */
export function useBackends(n: number, backends: readonly Backend[]): void {
  writeSettings(`host${n}`, agentSettings(n, backends));
  signal(`host${n}`, "SIGHUP");
}

/** Runs the `ananta` command. */
export const ananta = (words: string): Promise<string> =>
  on("managers", `${connectionOfOperator()} ANANTA_TIMEOUT=${DEADLINE_SECONDS}s node ${program("cli")} ${words}`);

export const isReady = (server: string): Promise<boolean> =>
  on(server, `curl -sf -m 2 http://${OPS_ADDRESS}/readyz`).then(
    () => true,
    () => false,
  );
