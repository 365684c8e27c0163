/** The user's choice to let hosts carry backends without an agent, for `expose` and `pool add`. */
import { type Command, Option } from "commander";
import { listed } from "../../lib/core/listed.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";

export interface AgentlessOptions {
  readonly agentless?: boolean;
  readonly carriers?: readonly string[];
}

const PRICE =
  "sees a server's address instead of the client's, replies pass that server, and a connection ends with it";

export const AGENTLESS_OFFER = `If it cannot, add --agentless: the backend then ${PRICE}.`;

export const priceText = (dips: readonly string[]): string => `${listed(dips)}: without an agent, a backend ${PRICE}`;

export const withAgentlessOptions = (command: Command): Command =>
  command
    .option("--agentless", "servers carry backends without an agent, which see a server's address")
    .addOption(
      new Option("--carriers <hosts>", "the servers that do so, with commas between; default: up to 3")
        .argParser((text) => text.split(","))
        .implies({ agentless: true }),
    );

/** Addresses that agents run for the tenant. */
export const hostedDips = (hosts: readonly ananta.v1.HostStatus[], tenant: string): ReadonlySet<string> =>
  new Set(
    hosts.flatMap(({ dips, dipTenants }) => dips.filter((_, at) => (dipTenants[at] ?? DEFAULT_TENANT) === tenant)),
  );
