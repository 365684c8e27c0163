/**
 * Three servers and a client on one switch with 10.0.0.0/24. There is no router and no name server.
 *
 *     client .2 -- switch -- web1 .11, web2 .12, web3 .13
 */
import { writeFileSync } from "node:fs";
import { on } from "../site/commands.js";
import { namespaces, removeNamespaces } from "../site/namespaces.js";
import { makeServer, makeSwitch, plugIn } from "../site/network.js";
import { inFolder, SITE } from "../site/plan.js";
import { recordBareNetwork } from "./network-state.js";
import { type Ending, endingOf, System } from "./system.js";

export const WEB1 = new System("web1", 11);
export const WEB2 = new System("web2", 12);
export const WEB3 = new System("web3", 13);
export const SYSTEMS = [WEB1, WEB2, WEB3] as const;

export const systemNamed = (name: string): System | undefined => SYSTEMS.find((system) => system.name === name);

/** Runs a command on a system, or in a namespace such as the client's, where the lab's folder is the home. */
export const typeOnLan = (place: string, command: string): Promise<Ending> =>
  systemNamed(place)?.attempt(command) ??
  endingOf(`cd '${inFolder()}'; ip netns exec ${SITE}-${place} bash --norc -ec`, command);

export async function removeLan(): Promise<void> {
  await Promise.all(SYSTEMS.map((system) => system.switchOff()));
  await removeNamespaces(await namespaces());
}

/** Replaces all by new systems. */
export async function renewLan(): Promise<void> {
  await removeLan();
  await makeSwitch("switch");
  await makeServer("client");
  await plugIn({ server: "switch", nic: "client" }, { server: "client", nic: "eth0" });
  await on("client", "ip address add 10.0.0.2/24 dev eth0");
  await Promise.all(SYSTEMS.map((system) => system.renew().then(() => recordBareNetwork(system))));
}

/** Writes the journal of each system to the folder `logs`. */
export async function saveJournals(): Promise<void> {
  for (const system of SYSTEMS) writeFileSync(inFolder("logs", `${system.name}-journal.log`), await system.journal());
}
