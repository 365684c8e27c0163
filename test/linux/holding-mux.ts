/** A MUX that holds two VIPs on its local network, and whose programs outlive it. It also runs as a process. */
import { fileURLToPath } from "node:url";
import type { HostId, IpAddress } from "../../lib/core/brands.js";
import { hookKind } from "../../lib/linux/bpf/tc-hook.js";
import { AddressResponder } from "../../lib/linux/network/address-responder.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { ruleItem, SITE, VIP, vipItem } from "../mux/dataplane/mux-kit.js";
import { MuxOnCable } from "./mux-on-cable.js";
import { VIP6 } from "./over-ipv6.js";

export const HOLDING_MUX = fileURLToPath(import.meta.url);
export const VIPS = [VIP, VIP6] as IpAddress[];

export function holdingMux(hook = "tc", hooks = "best"): { mux: MuxOnCable; responder: AddressResponder } {
  const site = SITE.map((item) => (item.kind === "dip" ? { ...item, hostId: item.dipId as number as HostId } : item));
  const items = [...site, vipItem(2, VIP6), ruleItem(2, 80), ruleItem(2, 53, 17)];
  const mux = new MuxOnCable(items, { hook: hook === "xdp" ? hook : "tc" }, hooks === "classic" ? hooks : hookKind());
  const responder = new AddressResponder("eth0", HostNetwork.shared, mux.io.newHeldVips());
  responder.answerFor(VIPS);
  mux.io.outlive(true);
  return { mux, responder };
}

if (process.argv[1] === HOLDING_MUX) holdingMux(...process.argv.slice(2));
