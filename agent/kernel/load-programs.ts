/** Loads an agent's eBPF programs without attaching them, so that `--check` finds the errors that a start would. */
import { LOCAL_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { structOf } from "../../lib/dataplane/struct-layout.js";
import { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { BRIDGE_OBJECT } from "./host-bridges.js";
import { ipv6Flag, loadHostObject, mapsOf, SHARED_MAPS } from "./host-programs.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { LOCAL_OBJECT } from "./ports/local-port.js";
import type { DipConfig, LinuxIoConfig } from "../config.js";
import { sideOf } from "../io/served-interfaces.js";
import { wantedInterfaces } from "../io/wanted-interfaces.js";

/** Throws FAILED_PRECONDITION if the kernel refuses a program that these backends need. */
export function loadPrograms(config: LinuxIoConfig, dips: readonly DipConfig[]): void {
  const { view } = HostNetwork.shared;
  const sides = [...wantedInterfaces(config.interface, [], dips)].map(([name, how]) =>
    sideOf(view.linkNamed(name) ?? { kind: "" }, how),
  );
  const host = loadHostObject();
  const loadAll = (file: string, constants?: Uint32Array): void => {
    const object = new BpfObject(file, constants, mapsOf(host, SHARED_MAPS));
    try {
      for (const name of object.programNames) object.program(name);
    } finally {
      object.close();
    }
  };
  try {
    for (const name of ["sending", "steering", ...sides]) host.program(`ananta_${name}`);
    if (dips.some(({ nic }) => nic === null))
      loadAll(LOCAL_OBJECT, structOf(LOCAL_BPF.constants, { uplink: 1, tap: 1, ipv6_flag: ipv6Flag() }));
    if (sides.some((side) => side === "bridge" || side === "shared")) loadAll(BRIDGE_OBJECT);
  } finally {
    host.close();
  }
}
