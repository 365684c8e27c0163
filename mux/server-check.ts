/** Examines the server that a MUX is to run on: for `--check`, and before each start. */
import {
  capabilityFinding,
  forwardingFinding,
  interfaceFinding,
  kernelFinding,
  libraryFinding,
  mtuFinding,
  offloadFinding,
  xdpLengthFinding,
  xdpProgramFinding,
} from "../linux/check/checks.js";
import type { Finding } from "../linux/check/finding.js";
import type { Server } from "../linux/check/server.js";
import type { XdpIoConfig } from "./config.js";
import { planIo } from "./io/io-plan.js";

/** Without CAP_PERFMON the kernel refuses the XDP program, because it computes with packet pointers. */
export const MUX_CAPABILITIES = ["CAP_NET_ADMIN", "CAP_NET_RAW", "CAP_BPF", "CAP_PERFMON", "CAP_IPC_LOCK"];

/** Name of the program in `linux/bpf/mux.bpf.c`. */
const XDP_PROGRAM = "take";

/** Returns the findings that need no packets to other machines. */
export function checkServer(io: XdpIoConfig, { facts, link, driver, xdpProgram }: Server): readonly Finding[] {
  const usesXdp = planIo(io.hook, link, driver.xdp).mode !== "tc";
  return [
    libraryFinding(facts),
    capabilityFinding(facts, { needed: MUX_CAPABILITIES, program: "ananta-mux" }),
    kernelFinding(facts, usesXdp),
    interfaceFinding(link, driver, usesXdp),
    ...(usesXdp ? [xdpLengthFinding(link, io.mtuBytes), xdpProgramFinding(link, xdpProgram, XDP_PROGRAM)] : []),
    mtuFinding(link, io.mtuBytes),
    offloadFinding(link, driver, usesXdp),
    forwardingFinding(facts),
  ];
}
