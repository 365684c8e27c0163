/** Notices that a server no longer has the address with which it has joined its site. */
import { networkInterfaces } from "node:os";
import { AnantaError } from "../core/errors.js";
import { isLoopback } from "../runtime/node/address.js";
import { readServer, type ServerRecord } from "./server-folder.js";

const ownAddresses = (): readonly string[] =>
  Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address));

/** Returns an error message with the remedy; null: the server still has its address, or needs none. */
export function changedAddress(
  { name, address, roles }: Pick<ServerRecord, "name" | "address" | "roles">,
  present = ownAddresses(),
): string | null {
  if (roles.every((role) => role === "operator") || isLoopback(address) || present.includes(address)) return null;
  return `${name} has joined as ${address}, and no longer has that address; give it back, or run: ananta readdress`;
}

/** Replaces a bind error by a clearer one if the cause is that the server's address has changed. */
export function withChangedAddress(caught: unknown, folder: string | undefined): unknown {
  const server = folder === undefined || !AnantaError.from(caught).facts["address"] ? null : readServer(folder);
  const problem = server && changedAddress(server);
  return problem === null ? caught : new AnantaError("FAILED_PRECONDITION", problem, {}, { cause: caught });
}
