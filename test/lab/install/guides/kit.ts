/** Setup and cleanup for the checks of the start and how-to pages. */
import { type Check, defer } from "../../checks/check.js";
import { on } from "../../site/commands.js";
import { removeNamespaces } from "../../site/namespaces.js";
import { connect, makeRouter, makeServer, plugIn } from "../../site/network.js";
import { SITE } from "../../site/plan.js";
import { WEB1 } from "../lan.js";

export interface PageCheck extends Check {
  /** Programs on PATH without which the check is left out. */
  readonly needs?: readonly string[];
}

/** Deletes objects such as "vip/dns pool/dns" after the check. */
export const deleteLater = (objects: string): void => defer(() => WEB1.run(`ananta delete ${objects}`));

export const removeLater = (...places: readonly string[]): void =>
  defer(() => removeNamespaces(places.map((place) => `${SITE}-${place}`)));

/** Adds "router" at 10.0.0.1, and behind it "outside" at 198.51.100.7, until the end of the check. */
export async function addRouter(): Promise<void> {
  removeLater("router", "outside");
  await makeRouter("router");
  await makeServer("outside");
  await plugIn({ server: "switch", nic: "router" }, { server: "router", nic: "eth0" });
  await on("router", "ip address add 10.0.0.1/24 dev eth0");
  await connect(
    { server: "router", nic: "outside", ipv4: "198.51.100.1", ipv6: "2001:db8::1" },
    { server: "outside", nic: "eth0", ipv4: "198.51.100.7", ipv6: "2001:db8::7" },
  );
  await on("outside", "ip route add default via 198.51.100.1");
}
