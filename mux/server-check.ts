/** Examines the server that a MUX is to run on: for `--check`, and before each start. */
import {
  capabilityFinding,
  forwardingFinding,
  interfaceFinding,
  ipFinding,
  kernelFinding,
  libraryFinding,
  mtuFinding,
  offloadFinding,
  reversePathFinding,
  tunFinding,
  xdpProgramFinding,
} from "../lib/linux/check/checks.js";
import { type Finding, ok, warning } from "../lib/linux/check/finding.js";
import type { Server } from "../lib/linux/check/server-facts.js";
import type { ServerUse } from "../lib/linux/server-process.js";
import { layoutOf, type MuxConfig, type XdpIoConfig } from "./config.js";
import { type IoPlan, planIo } from "./io/io-plan.js";

/** Capabilities that a MUX needs. The XDP program needs CAP_PERFMON, because it computes with packet pointers. */
export const MUX_CAPABILITIES = ["CAP_NET_ADMIN", "CAP_NET_RAW", "CAP_BPF", "CAP_PERFMON"];

/** Name of the program in `mux/kernel/bpf/mux.bpf.c`. */
const XDP_PROGRAM = "take";

/** Returns what a MUX with this configuration needs from its server; null: it uses the built-in fabric. */
export function serverUse(config: MuxConfig): ServerUse | null {
  const { io, managers, routes, address, addressIpv6 } = config;
  if (io.kind === "fabric") return null;
  return {
    uplink: io,
    managers,
    judge: (server) => [
      ...checkServer(io, server),
      ...(routes.kind === "kernel" ? [reversePathFinding(server.facts, io.interface)] : []),
    ],
    async loadPrograms({ link, driver, facts }) {
      const { loadPrograms } = await import("./kernel/load-programs.js");
      const options = { address, addressIpv6, layout: layoutOf(config) };
      loadPrograms(options, planIo(io.hook, link, driver.xdp), facts.hooks ?? "classic").object.close();
    },
  };
}

function checkServer(io: XdpIoConfig, server: Server): readonly Finding[] {
  const { facts, link, driver } = server;
  const plan = planIo(io.hook, link, driver.xdp);
  const usesXdp = plan.mode !== "tc";
  return [
    libraryFinding(facts),
    capabilityFinding(facts, { needed: MUX_CAPABILITIES, program: "ananta-mux" }),
    kernelFinding(facts),
    tunFinding(facts),
    ipFinding(facts),
    interfaceFinding(link, driver),
    hookFinding(plan, driver.xdp !== null),
    ...(usesXdp ? [xdpProgramFinding(server, XDP_PROGRAM)] : []),
    mtuFinding(link, io.mtuBytes),
    offloadFinding(link, driver, usesXdp),
    forwardingFinding(facts),
  ];
}

/**
 * Returns the finding of `--check` about the hook. `isDriverKnown` is false if the kernel does not report the driver's
 * XDP features. Only attaching a program would reveal them, and that interrupts the traffic of many NICs.
 */
export function hookFinding({ mode, reason }: IoPlan, isDriverKnown: boolean): Finding {
  if (mode === "native") return ok("hook", isDriverKnown ? "native XDP" : "XDP in the driver, if the driver has it");
  if (mode === "tc") return ok("hook", `the tc hook, because ${reason ?? ""}`);
  return warning("hook", `generic XDP, because ${reason ?? ""}; it is slower than the tc hook: set io.hook to auto`);
}
