/** Finds the backend or VIP that a question about flows names. */
import { parseIpAddress } from "../../../lib/core/address.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { StateMachine } from "../../state/state-machine.js";
import { vipAt } from "./flow-decision.js";

/** Parses the IP address in the request's field `where`. Throws INVALID_ARGUMENT. */
export function addressIn(text: string | null | undefined, where: string): IpAddress {
  const address = parseIpAddress(text ?? "");
  if (address === null) throw new AnantaError("INVALID_ARGUMENT", `${where}: "${text ?? ""}" is not an IP address`);
  return address;
}

/** Returns the DIP that the request names. Throws INVALID_ARGUMENT or NOT_FOUND. */
export function knownDip(state: StateMachine, request: { readonly tenant: string; readonly dip: string }) {
  const [tenant, address] = [request.tenant || "default", addressIn(request.dip, "dip")];
  const dip = state.dipAt(tenant, address);
  if (dip === null) throw new AnantaError("NOT_FOUND", `DIP ${tenant}/${address} is not known`);
  return dip;
}

/** Returns the Vip with the address `text`. Throws INVALID_ARGUMENT or NOT_FOUND. */
export function knownVip(state: StateMachine, text: string) {
  const address = addressIn(text, "vip");
  const vip = vipAt(state, address);
  if (vip === null) throw new AnantaError("NOT_FOUND", `no Vip has the address ${address}`);
  return vip;
}
