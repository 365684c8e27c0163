/** Security groups in the form that the kernel's programs use (`agent/kernel/bpf/host-acls.h`). */
import { HOST_BPF } from "./kernel-layouts.js";

/**
 * Judges the new flows to one port by the address of their peer. The longest prefix decides, and a peer that matches
 * none does not pass. All prefixes have the family of the flows. `rank`: where several ACLs allow a peer, the
 * highest one has it. Default: 1.
 */
export type Acl = readonly { readonly prefix: string; readonly allows: boolean; readonly rank?: number }[];

/** Lets the flows of both families pass. */
export const OPEN: Acl = [{ prefix: "::/0", allows: true }];

/** Maximum number of prefixes in all ACLs of a host's endpoints, and in those of its outbound flows. */
export const ACL_ENTRIES_MAX: number = HOST_BPF.maps.acls.entries;
