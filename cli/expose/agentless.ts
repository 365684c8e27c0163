/** Options `--agentless` and `--carriers` of `expose` and `pool add`, for backends without a Host Agent. */
import { type Command, Option } from "commander";
import { listed } from "../../lib/core/listed.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import { UsageError } from "../terminal/exit-codes.js";

export interface AgentlessOptions {
  readonly agentless?: boolean;
  readonly carriers?: readonly string[];
}

type Site = Pick<ananta.v1.ClusterStatusResponse, "hosts" | "muxes">;

const PRICE =
  "sees a server's address instead of the client's, replies pass that server, and a connection ends with it";

export const AGENTLESS_OFFER = `If it cannot, add --agentless: the backend then ${PRICE}.`;

export const priceText = (dips: readonly string[]): string => `${listed(dips)}: without an agent, a backend ${PRICE}`;

export const withAgentlessOptions = (command: Command): Command =>
  command
    .option("--agentless", "servers carry backends without an agent, which see a server's address")
    .addOption(
      new Option("--carriers <hosts>", "the servers that do so for the whole pool, with commas between; auto: up to 3")
        .argParser((text) => (text === "auto" ? [] : text.split(",")))
        .implies({ agentless: true }),
    );

/** Throws for an unknown server name: a typo would leave a working pool without carriers. */
export function checkCarriers(names: readonly string[] | undefined, { hosts, muxes }: Site, tenant: string): void {
  const unknown = names?.find((wanted) => ![...hosts, ...muxes].some(({ name }) => name === wanted));
  if (unknown === undefined || tenant !== DEFAULT_TENANT) return; // a tenant sees only the hosts of its backends
  throw new UsageError(`--carriers: there is no host "${unknown}"; "ananta get hosts" lists their names`);
}

/** Returns the tenant's DIPs that Host Agents have registered. */
export const hostedDips = (hosts: readonly ananta.v1.HostStatus[], tenant: string): ReadonlySet<string> =>
  new Set(
    hosts.flatMap(({ dips, dipTenants }) => dips.filter((_, at) => (dipTenants[at] ?? DEFAULT_TENANT) === tenant)),
  );
