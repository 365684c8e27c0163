/** Examines the server that a Host Agent will run on: for `--check`, and before each start. */
import {
  capabilityFinding,
  interfaceFinding,
  ipFinding,
  kernelFinding,
  libraryFinding,
  mtuFinding,
  nftFinding,
  offloadFinding,
  tunFinding,
} from "../lib/linux/check/checks.js";
import { dataFolderFinding } from "../lib/linux/check/dry-run.js";
import type { ServerUse } from "../lib/linux/server-process.js";
import type { AgentConfig } from "./config.js";

export const AGENT_CAPABILITIES = ["CAP_NET_ADMIN", "CAP_NET_RAW", "CAP_BPF", "CAP_SYS_ADMIN"];

/** Returns what an agent with this configuration uses of its server; null: it uses the built-in fabric. */
export function serverUse({ io, dips: listed, discovery, managers, dataFolder }: AgentConfig): ServerUse | null {
  if (io.kind === "fabric") return null;
  // Discovered backends are routed ones, so one placeholder is enough to check their requirements.
  const found = { tenant: "default", address: io.ownAddress, locator: io.ownAddress, nic: null, routed: true };
  const dips = discovery === undefined ? listed : [...listed, found];
  return {
    uplink: io,
    managers,
    judge: ({ facts, link, driver }) => [
      libraryFinding(facts),
      capabilityFinding(facts, { needed: AGENT_CAPABILITIES, program: "ananta-agent" }),
      kernelFinding(facts),
      interfaceFinding(link, driver),
      mtuFinding(link, io.mtuBytes),
      offloadFinding(link, driver, false),
      tunFinding(facts),
      ipFinding(facts),
      nftFinding(facts),
      dataFolderFinding(dataFolder),
    ],
    loadPrograms: async () => (await import("./kernel/load-programs.js")).loadPrograms(io, dips),
  };
}
