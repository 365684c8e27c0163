/** Stores what MUXes and hosts report about their networks. A report of an earlier process has no effect. */
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { INTERFACE_NAME } from "../../../lib/core/network-names.js";
import { isPrefix, parsePrefix } from "../../../lib/core/prefix.js";
import { type AddressFault, FAULT_CAUSES, REPORTED_MAX } from "../../../lib/dataplane/placement.js";
import { isInSubnet, subnetsOf } from "../addresses/placement.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import type { State } from "../state.js";
import { putHost } from "./health.js";
import { nothing } from "./outcome.js";

const textThat = <Text = string>(noun: string, accepts: (text: string) => boolean): field.Field<NoInfer<Text>> =>
  field.scalar(noun, (stored) => typeof stored === "string" && accepts(stored));

export const DECLARE_NETWORKS = defineCommand({
  kind: "declare-networks",
  level: LEVEL_OF.networks,
  fields: {
    name: field.label,
    bootId: field.text,
    routes: field.label,
    interfaces: field.list(
      field.record({
        name: textThat("the name of an interface", (text) => INTERFACE_NAME.test(text)),
        addresses: field.list(textThat("an address with a length", (text) => parsePrefix(text) !== null)),
        routers: field.list(field.address),
      }),
    ),
    faults: field.list(
      field.record({
        address: field.address,
        cause: textThat<AddressFault["cause"]>("a cause", (text) => FAULT_CAUSES.some((cause) => cause === text)),
      }),
    ),
  },
  apply(context, { name, bootId, routes, interfaces, faults }) {
    const { muxes, objects, projection } = context.state;
    const mux = muxes.named(name);
    if (mux?.bootId !== bootId) return nothing(context);
    const present = new Set(interfaces.flatMap(subnetsOf));
    const before = mux.networks
      ? [...mux.networks.interfaces.slice(1).flatMap(subnetsOf), ...mux.networks.formerSubnets]
      : [];
    const hasVips = (subnet: string): boolean =>
      [...objects.allVips()].some(({ spec }) => isInSubnet(spec.address, subnet));
    const formerSubnets = [...new Set(before)]
      .filter((subnet) => !present.has(subnet) && hasVips(subnet))
      .slice(0, REPORTED_MAX.subnets);
    muxes.put({ ...mux, networks: { routes, interfaces, faults, formerSubnets } });
    projection.muxesChanged();
    return nothing(context);
  },
});

const HOST_ROUTES = {
  name: field.label,
  incarnation: field.count,
  subnets: field.list(textThat("a prefix", isPrefix)),
};

export const REPORT_UNROUTED = defineCommand({
  kind: "report-unrouted",
  level: LEVEL_OF.networks,
  fields: HOST_ROUTES,
  apply(context, report) {
    putRoutes(context.state, report);
    return nothing(context);
  },
});

/** `report-unrouted` for several hosts, so that flows move only once after a common fault (`stages/route-reports`). */
export const REPORT_ROUTES = defineCommand({
  kind: "report-routes",
  level: LEVEL_OF.unroutedMembers,
  fields: { hosts: field.list(field.record(HOST_ROUTES)) },
  apply(context, { hosts }) {
    for (const report of hosts) putRoutes(context.state, report);
    return nothing(context);
  },
});

function putRoutes(state: State, { name, incarnation, subnets }: field.ValuesOf<typeof HOST_ROUTES>): void {
  const host = state.hosts.named(name);
  if (host?.incarnation !== incarnation) return;
  const { unrouted: _, ...routed } = host;
  const next = subnets.length === 0 ? routed : { ...routed, unrouted: subnets };
  if (state.has("unroutedMembers")) putHost(state, next);
  else state.hosts.put(next);
  state.placements.revision++;
}

/** Stores what makes a host a possible carrier (`carriers.ts`). Empty lists: the server itself is not a DIP. */
export const DECLARE_SERVER = defineCommand({
  kind: "declare-server",
  level: LEVEL_OF.agentlessMembers,
  fields: {
    name: field.label,
    incarnation: field.count,
    locators: field.list(field.address),
    addresses: field.list(field.address),
  },
  apply(context, { name, incarnation, locators, addresses }) {
    const host = context.state.hosts.named(name);
    if (host?.incarnation !== incarnation) return nothing(context);
    const { server: _, ...plain } = host;
    context.state.hosts.put(locators.length === 0 ? plain : { ...plain, server: { locators, addresses } });
    return nothing(context);
  },
});
