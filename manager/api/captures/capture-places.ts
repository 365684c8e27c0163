/**
 * MUXes and hosts that see the packets of a capture, and how they recognize them:
 *
 *   DIP    its host by the backend's link; every MUX by the outer destination
 *          without an agent: its carriers, by the backend's address, because it has no link there
 *   VIP    every MUX, and the hosts of its pools, by address
 *   host   the host captures everything; every MUX by the outer destinations of its backends
 */
import { parseIpAddress } from "../../../lib/core/address.js";
import type { DipId } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { PlacedDip, StateMachine } from "../../state/state-machine.js";
import { isPool } from "../../state/vip-map.js";
import { vipAt } from "../flows/flow-decision.js";

export interface CaptureSubject {
  readonly kind: "Dip" | "Vip" | "Host";
  readonly tenant: string;
  readonly name: string;
}

export interface CapturePlan {
  readonly subject: CaptureSubject;
  readonly muxes: readonly string[];
  readonly hosts: readonly string[];
  readonly scope: Pick<ananta.v1.CaptureSpec.$Properties, "vip" | "dipIds" | "locators" | "all">;
}

type Wanted = Pick<ananta.v1.StartCaptureRequest.$Properties, "tenant" | "dip" | "vip" | "host">;

/** Needs exactly one of dip, vip and host. Throws INVALID_ARGUMENT, NOT_FOUND, or FAILED_PRECONDITION (no host). */
export function capturePlan(state: StateMachine, { tenant, dip, vip, host }: Wanted): CapturePlan {
  const given = [dip, vip, host].filter((text) => (text ?? "") !== "");
  if (given.length !== 1)
    throw new AnantaError("INVALID_ARGUMENT", `${given.length} of dip, vip and host are given; use exactly one`);
  const muxes = liveMuxes(state);
  if (dip) {
    const of = tenant || "default";
    const address = parseIpAddress(dip);
    const found = address === null ? null : state.dipAt(of, address);
    if (found === null) throw new AnantaError("NOT_FOUND", `DIP ${of}/${dip} is not known`);
    const place = found.hostId === null ? null : state.host(found.hostId);
    const subject = { kind: "Dip", tenant: of, name: address ?? dip } as const;
    const carriers = placesOf(state, found.dipId).filter(({ member }) => member);
    if (place === null && carriers.length > 0)
      return {
        subject,
        muxes: [],
        hosts: hostNames(state, carriers),
        scope: { vip: found.address, dipIds: carriers.map(({ dipId }) => dipId), locators: [] },
      };
    if (place === null) throw new AnantaError("FAILED_PRECONDITION", `no host runs the DIP ${of}/${dip}`);
    // Tunnel packets to a shared locator do not show their DIP.
    const isShared =
      state.dipsOn(place).filter(({ locator, portOf }) => locator === found.locator && !portOf).length > 1;
    return {
      subject,
      muxes: isShared ? [] : muxes,
      hosts: [place.name],
      scope: { dipIds: [found.dipId], locators: isShared ? [] : [found.locator ?? dip] },
    };
  }
  if (vip) {
    const found = vipAt(state, parseIpAddress(vip) ?? vip);
    if (found === null) throw new AnantaError("NOT_FOUND", `no Vip has the address ${vip}`);
    const { rules, inboundNat, outbound } = found.spec;
    const pools = new Set([...rules, ...inboundNat].map(({ pool }) => pool));
    for (const pool of outbound?.pools ?? []) pools.add(pool);
    const members = state
      .objects("BackendPool", found.ref.tenant)
      .flatMap((pool) => (isPool(pool) && pools.has(pool.ref.name) ? pool.spec.members : []));
    const records = members.flatMap((member) => state.dipAt(found.ref.tenant, member.dip) ?? []);
    const hosts = hostNames(
      state,
      records.flatMap(({ dipId }) => placesOf(state, dipId)),
    );
    const { tenant: of, name } = found.ref;
    return { subject: { kind: "Vip", tenant: of, name }, muxes, hosts, scope: { vip: found.spec.address } };
  }
  const found = state.hosts().find(({ name }) => name === host);
  if (found === undefined) throw new AnantaError("NOT_FOUND", `host "${host ?? ""}" has never registered`);
  const locators = [...new Set(locatorsOf(state, found.dips))];
  return {
    subject: { kind: "Host", tenant: "", name: found.name },
    muxes,
    hosts: [found.name],
    scope: { all: true, locators },
  };
}

/** The backend's DIP, its port DIPs and their carrier DIPs. */
const placesOf = (state: StateMachine, backend: DipId): readonly PlacedDip[] =>
  state.withPortDips([backend]).flatMap((id) => state.dip(id) ?? []);

const hostNames = (state: StateMachine, dips: readonly PlacedDip[]): readonly string[] => [
  ...new Set(dips.flatMap(({ hostId }) => (hostId === null ? [] : (state.host(hostId)?.name ?? [])))),
];

const locatorsOf = (state: StateMachine, dips: readonly DipId[]): readonly string[] =>
  dips.flatMap((dipId) => {
    const known = state.dip(dipId);
    const place = known === null ? null : state.dipAt(known.tenant, known.address);
    return place?.locator ?? [];
  });

export const liveMuxes = (state: StateMachine): readonly string[] =>
  state
    .muxes()
    .flatMap(({ state: is, name }) => (is === "live" ? [name] : []))
    .sort();
