/**
 * The parts of a MUX that call the Linux kernel. Only a MUX on a network interface loads this file, so that the
 * embedded site runs on every system and without koffi.
 */
export { removeStubs } from "./kernel/mux-attach.js";
export { HostNetwork } from "../lib/linux/network/host-network.js";
export { XdpIo } from "./io/xdp-io.js";
export { createNetworkAnnouncer } from "./routing/create-announcer.js";
