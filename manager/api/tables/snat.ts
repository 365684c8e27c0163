/** Methods for SNAT ports (proto/ananta/v1/snat.proto). */
import { ananta } from "../../../proto/gen/wire.js";
import { isVip } from "../../state/vip-map.js";
import { anyRequest, checkOwnName, ofTenant } from "../access/own-requests.js";
import { type Caller, READERS_AND_TENANTS } from "../access/rights.js";
import { forecastUsage, usage, who } from "../snat-reports.js";
import { allocate, listPorts, register, release } from "../snat-service.js";
import { rowsOf } from "./table.js";

export const SNAT_ROWS = rowsOf(ananta.v1.SnatService, {
  list: {
    does: "list SNAT ports",
    rights: READERS_AND_TENANTS,
    own: ofTenant,
    ownAnswer: (answer, caller) => ({ ...answer, blocks: owned(answer.blocks ?? [], caller) }),
    handle: listPorts,
  },
  who: {
    does: "look up owners of SNAT ports",
    rights: READERS_AND_TENANTS,
    own: anyRequest,
    ownAnswer: (answer, caller) => ({ ...answer, intervals: owned(answer.intervals ?? [], caller) }),
    handle: who,
  },
  usage: { does: "read the usage of SNAT ports", rights: READERS_AND_TENANTS, own: ofTenant, handle: usage },
  forecast: {
    does: "forecast the usage of SNAT ports",
    rights: READERS_AND_TENANTS,
    own: anyRequest,
    ownAnswer: (answer, { identity, state }) => {
      const vips = new Set<string>();
      for (const object of state.objects("Vip", identity.tenant)) if (isVip(object)) vips.add(object.spec.address);
      return { ...answer, forecasts: (answer.forecasts ?? []).filter(({ vip }) => vips.has(vip ?? "")) };
    },
    handle: forecastUsage,
  },
  register: { does: "register backends of a host", rights: { host: "own" }, own: ownHost, handle: register },
  allocate: { does: "request SNAT ports", rights: { host: "own" }, own: ownHost, handle: allocate },
  release: { does: "return SNAT ports", rights: { host: "own" }, own: ownHost, handle: release },
});

function ownHost({ host }: { readonly host?: string | null }, caller: Caller): void {
  checkOwnName(caller, host ?? "", "act as host");
}

function owned<Item extends { readonly tenant?: string | null }>(items: readonly Item[], { identity }: Caller): Item[] {
  return items.filter(({ tenant }) => tenant === identity.tenant);
}
