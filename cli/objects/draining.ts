/** Waits until a member of weight 0 has no connections, for `ananta pool drain --wait`. */
import type { Command } from "commander";
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import type { IpAddress } from "../../lib/core/brands.js";
import type { ObjectRef } from "../../lib/objects/kinds.js";
import { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";
import { ChangeOutput } from "./change-output.js";
import { afterChange, poll } from "./polling.js";
import { readStored } from "./updating.js";
import { poolSpecIn } from "./written.js";

const LOOK_MS = 1_000;
/** Largest number of rows that the Managers return. */
const ROWS_MAX = 10_000;

/** A backend in a pool. */
export interface Place {
  readonly pool: ObjectRef;
  readonly dip: IpAddress;
  /** Selects one of several members with this address. Absent: all of them. */
  readonly port?: number;
  /** Name of the backend in messages to the user. */
  readonly shown: string;
}

export const isAt = (place: Place, { dip, port }: { readonly dip: string; readonly port: number }): boolean =>
  dip === place.dip && port === (place.port ?? port);

export async function waitDrained(
  context: Context,
  command: Command,
  place: Place,
  withinMs: number,
): Promise<ExitCode> {
  const client = context.client(command);
  const { shown } = place;
  const { problem } = await poll(context, { withinMs, everyMs: LOOK_MS }, async () => {
    const open = await openConnections(client, place);
    const members = poolSpecIn(await readStored(client, place.pool))?.members ?? [];
    const weight = members.find((one) => isAt(place, one) && one.weight > 0)?.weight;
    if (weight) return { awaited: null, problem: `somebody else has given it the weight ${weight}` };
    const awaited = open === 0 ? null : openText(open);
    return { awaited, problem: awaited };
  }).catch(afterChange(context));
  if (problem === null) new ChangeOutput(context, command).say(`${shown} is drained: no connection is open`);
  else context.notify(`${shown} is not drained: ${problem}`);
  return problem === null ? EXIT.ok : EXIT.unhealthy;
}

function openText(open: number | null): string {
  if (open === null) return "its host does not say how many connections are open";
  return open === 1 ? "1 connection is still open" : `${open} connections are still open`;
}

/**
 * Counts the backend's open inbound connections at the Vips that use the pool, and at Vips whose rules have since moved
 * to other pools. Null: a host did not report.
 */
async function openConnections(client: Client, place: Place): Promise<number | null> {
  const { pool } = place;
  const rowsOf = async (filter: { readonly pool?: string }) => {
    const order = ananta.v1.TrafficOrder.TRAFFIC_ORDER_OPEN;
    const request = { ...filter, tenant: pool.tenant, members: true, order, limit: ROWS_MAX };
    const { response } = await client.read(operator.getTraffic, request);
    return response.members.filter((row) => isAt(place, row) && !row.outbound);
  };
  const [present, all] = await Promise.all([rowsOf({ pool: pool.name }), rowsOf({})]);
  const rows = new Map(
    [...all.filter(({ health }) => health === "left"), ...present].map((row) => [`${row.vip} ${row.port}`, row]),
  );
  if ([...rows.values()].some(({ missingHosts }) => missingHosts > 0)) return null;
  return [...rows.values()].reduce((sum, { open }) => sum + (open ?? 0), 0);
}
