/**
 * Optional features of this kernel, detected by running test programs (`probes.bpf.c`). The version number is
 * unreliable, because distributions backport features.
 */
import { BpfObject, programFile, runXdp } from "../../lib/linux/bpf/bpf.js";

export interface KernelFeatures {
  /** True if `bpf_l4_csum_replace` accepts BPF_F_IPV6, which keeps checksums valid that a NIC has computed. */
  readonly hasIpv6ChecksumFlag: boolean;
  /** True if `bpf_skb_adjust_room` can remove an outer header of another address family than the inner packet's. */
  readonly canDecapsulateOtherFamily: boolean;
}

/** Room for an Ethernet header and two IPv6 headers with some payload. */
const FRAME_BYTES = 128;
const ETHERTYPE_AT = 12;
const ETHERTYPE_IPV6 = 0x86dd;

/** Read once, because the kernel cannot change under a process. */
let features: KernelFeatures | null = null;

/** Throws FAILED_PRECONDITION if this process cannot load programs. */
export const kernelFeatures = (): KernelFeatures => (features ??= probe());

function probe(): KernelFeatures {
  const frame = Buffer.alloc(FRAME_BYTES);
  frame.writeUInt16BE(ETHERTYPE_IPV6, ETHERTYPE_AT);
  const probes = new BpfObject(programFile("bpf/probes.bpf.o", import.meta.url));
  const passes = (name: string): boolean => runXdp(probes.program(name), frame).verdict === 1;
  try {
    return { hasIpv6ChecksumFlag: passes("checksum_flag"), canDecapsulateOtherFamily: passes("other_family") };
  } finally {
    probes.close();
  }
}
