/**
 * Where the kernel forwards the packets of a MUX. "xdp" handles them before the kernel does anything for them, which
 * suits NICs. "tc" handles them afterwards: GSO and GRO packets pass whole, with unfinished checksums.
 */
export const MUX_HOOKS = ["auto", "tc", "xdp"] as const;
export type MuxHook = (typeof MUX_HOOKS)[number];
