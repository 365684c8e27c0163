/**
 * [pure] Looks up the owner of a VIP's port. MUXes forward, and the Managers explain flows, with this precedence.
 * `find_service` in `mux/kernel/bpf/balance.h` is the same for the kernel.
 */
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../packet/ipv4.js";
import { NOT_FOUND } from "./word-index.js";

export const NO_OWNER = 0;
export const EXACT_RULE = 1;
export const INBOUND_NAT = 2;
export const SNAT_RANGE = 3;
export const ALL_PORTS_RULE = 4;
const KINDS = 8;

interface Table {
  find(vipId: number, protocol: number, port: number): number;
}

export interface PortTables {
  /** Finds a rule, or `NOT_FOUND`. An all-port rule has port 0, and protocol 0 if it is for all protocols. */
  readonly rules: Table;
  /** Inbound NAT ports and SNAT ranges. Each table finds the id of the DIP that owns the port, or 0. */
  readonly nats: Table;
  readonly snat: Table;
}

/** A port's owner: its kind (`kindOf`) and its rule or DIP (`targetOf`) in one number, so look-ups allocate nothing. */
export type PortOwner = number;

/** `port` is ignored for protocols other than TCP and UDP, which match only all-port rules. */
export function ownerOfPort(tables: PortTables, vipId: number, protocol: number, port: number): PortOwner {
  if (protocol === PROTOCOL_TCP || protocol === PROTOCOL_UDP) {
    const rule = tables.rules.find(vipId, protocol, port);
    if (rule !== NOT_FOUND) return rule * KINDS + EXACT_RULE;
    const ofNat = tables.nats.find(vipId, protocol, port);
    if (ofNat !== 0) return ofNat * KINDS + INBOUND_NAT;
    const ofRange = tables.snat.find(vipId, protocol, port);
    if (ofRange !== 0) return ofRange * KINDS + SNAT_RANGE;
  }
  const ofProtocol = tables.rules.find(vipId, protocol, 0);
  const rule = ofProtocol === NOT_FOUND ? tables.rules.find(vipId, 0, 0) : ofProtocol;
  return rule === NOT_FOUND ? NO_OWNER : rule * KINDS + ALL_PORTS_RULE;
}

export const kindOf = (owner: PortOwner): number => owner % KINDS;

/** Returns the rule, or the id of the DIP. */
export const targetOf = (owner: PortOwner): number => Math.floor(owner / KINDS);

/** Returns the owner's rule, whether exact or all-port; `NOT_FOUND` if the owner is no rule. */
export const ruleOf = (owner: PortOwner): number =>
  kindOf(owner) === EXACT_RULE || kindOf(owner) === ALL_PORTS_RULE ? targetOf(owner) : NOT_FOUND;
