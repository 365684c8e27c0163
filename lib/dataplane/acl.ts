/** Security groups in the form that the kernel's programs use (`agent/kernel/bpf/host-acls.h`). */
import { HOST_BPF } from "./kernel-layouts.js";

/**
 * Filters the new flows to one port by remote address. The longest matching prefix decides; no match means deny. All
 * prefixes have the address family of the flows. `rank` (default 1): of several ACLs that allow an address, the one
 * with the highest rank wins.
 */
export type Acl = readonly { readonly prefix: string; readonly allows: boolean; readonly rank?: number }[];

/** Allows all IPv4 and IPv6 flows. */
export const OPEN: Acl = [{ prefix: "::/0", allows: true }];

/** Maximum number of prefixes in all ACLs of a host's endpoints, and in those of its outbound flows. */
export const ACL_ENTRIES_MAX: number = HOST_BPF.maps.acls.entries;
