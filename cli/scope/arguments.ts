/** Arguments shared by `scope tcp` and `scope udp`, and the check that this machine is not a backend. */
import { ananta } from "../../proto/gen/wire.js";
import type { Client } from "../../lib/client/client.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ServiceClient } from "../../lib/runtime/service-client.js";
import type { Context } from "../context.js";
import { vipSpecOf } from "../../lib/client/message-parts.js";
import { EXIT, ReportedError, UsageError } from "../terminal/exit-codes.js";
import { vipAddressOf } from "../objects/vip-address.js";
import { membersOfVip, vipAt } from "./facts.js";
import type { Service } from "./test-connections.js";

interface Asked {
  readonly protocol: "tcp" | "udp";
  /** Address or name. */
  readonly vip: string;
  readonly port: string;
  /** Tenant of the name. */
  readonly tenant: string;
}

export async function serviceOf(client: Client, { protocol, vip, port, tenant }: Asked): Promise<Service> {
  const { PROTOCOL_TCP, PROTOCOL_UDP } = ananta.v1.Protocol;
  const destinationPort = wholeNumber(port, 65_535, "port");
  const destination = await vipAddressOf(client, { vip, tenant });
  return { protocol: protocol === "tcp" ? PROTOCOL_TCP : PROTOCOL_UDP, destination, destinationPort };
}

/**
 * Aborts the command if this machine is a member of one of the VIP's pools. A server set up by `ananta init` or `join`
 * only gets a warning, as its site may have no other machine, unless the VIP has `hairpin: drop`.
 */
export async function checkOwnMembership(
  context: Context,
  client: Client,
  { destination }: Service,
  services: ServiceClient,
): Promise<void> {
  const vip = await vipAt(client, destination);
  if (vip === null) return;
  const own = new Set(services.addresses());
  const member = (await membersOfVip(client, vip)).find((dip) => own.has(dip));
  if (member === undefined) return;
  if (vipSpecOf(vip).hairpin === "drop")
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `this machine is ${member}, a member of the VIP's own pool, and the VIP has "hairpin: drop"; test from a machine outside the pool, or with --force`,
    );
  const warning = `${context.paintError("warning:")} this machine is ${member}, a member of the VIP's own pool`;
  const hasJoined = (context.shell.joinedServer?.() ?? null) !== null;
  context.notify(`${warning}; other clients take another path`);
  if (hasJoined) return;
  context.notify("Nothing was tested. Test from a machine outside the pool, or with --force");
  throw new ReportedError(EXIT.refused);
}

export function wholeNumber(text: string, most: number, where: string, least = 1): number {
  const value = /^[0-9]+$/.test(text) ? Number(text) : -1;
  if (value >= least && value <= most) return value;
  throw new UsageError(`${where}: "${text}" is not a number from ${least} to ${most}`);
}
