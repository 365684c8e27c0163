/** Unary calls for SNAT ports, for clients in any language (proto/ananta/v1/snat.proto). */
import type { DipId, HostId, IpAddress } from "../../lib/core/brands.js";
import { parseIpAddress } from "../../lib/core/address.js";
import { AnantaError } from "../../lib/core/errors.js";
import { given } from "../../lib/core/present.js";
import type { CallContext } from "../../lib/runtime/env.js";
import { checkAddress } from "../projection/address-wire.js";
import { checkName, mayMissIdentities, registration, tenantOf } from "../projection/registration.js";
import { isHex128 } from "../projection/identity.js";
import { checkOrigin } from "../projection/origin.js";
import { checkProtocol } from "../projection/range-wire.js";
import { encodeBlock } from "../../lib/projection/range-block.js";
import { checkPorts, releasedBlocks } from "../projection/snat-requests.js";
import type { ReplicaView } from "../replica-view.js";
import type { Command } from "../state/commands/commands.js";
import type { SnatSpace } from "../state/state-machine.js";
import { noPage } from "./objects/pages.js";
import { budget, committed } from "./commit.js";
import type { SnatHandlers } from "./parts.js";
import { readPoint } from "./read-state.js";

export const register: SnatHandlers["register"] = async ({ replica }, request, call) => {
  const name = checkName(request.host, "host");
  const bootId = request.bootId;
  if (!isHex128(bootId))
    throw new AnantaError(
      "INVALID_ARGUMENT",
      `boot_id: "${bootId}" is not 32 hex digits; choose 128 random bits per start`,
    );
  if (mayMissIdentities(replica, request.dips)) await readPoint(replica, false, budget(call));
  const command = registration({ name, bootId }, request.dips, request.heldRanges, replica.state.featureLevel);
  const result = committed(
    await replica.submit({ origin: checkOrigin(request.origin), command }, budget(call)),
    "host-registered",
  );
  const { hostId, incarnation, refusedRanges } = result.value;
  return {
    hostId,
    incarnation,
    refusedRanges: refusedRanges.map((block) => ({ block: encodeBlock(block) })),
    index: result.index,
  };
};

export const allocate: SnatHandlers["allocate"] = async ({ replica }, request, call) => {
  const command: Command = {
    kind: "allocate-snat",
    ...(await ownerOf(replica, request, call)),
    protocol: checkProtocol(request.protocol, "protocol"),
    ports: checkPorts(request.ports, "ports"),
  };
  const result = committed(
    await replica.submit({ origin: checkOrigin(request.origin), command }, budget(call)),
    "snat-allocated",
  );
  return { blocks: result.value.blocks.map(encodeBlock), index: result.index };
};

export const release: SnatHandlers["release"] = async ({ replica }, request, call) => {
  const blocks = releasedBlocks(request.blocks, "blocks");
  const command: Command = { kind: "release-snat", ...(await ownerOf(replica, request, call)), blocks };
  const result = committed(
    await replica.submit({ origin: checkOrigin(request.origin), command }, budget(call)),
    "snat-released",
  );
  return { ranges: result.value.ranges, index: result.index };
};

export const listPorts: SnatHandlers["list"] = async ({ replica }, request, call) => {
  const vip = request.vip === "" ? null : checkAddress(request.vip, "vip");
  const tenant = request.tenant === "" ? null : checkName(request.tenant, "tenant");
  const dip = request.dip === "" ? null : checkAddress(request.dip, "dip");
  const after = spaceOfPage(request.page);
  const { index, ageMs } = await readPoint(replica, request.stale, budget(call));
  const { state } = replica;
  const query = given({ vip, tenant, dip: dip === null ? null : dipIdOf(replica, tenant ?? "default", dip) });
  const { blocks: taken, end } = state.snatPage(query, after);
  const blocks = taken.map((block) => ({
    block: encodeBlock(block),
    tenant: block.dip.tenant,
    dip: block.dip.address,
    host: block.host ?? "",
    state: block.recalledSinceMs === null ? block.state : "recalled",
    freeInSeconds: block.freeAtMs === null ? 0 : Math.max(0, Math.ceil((block.freeAtMs - state.clusterTimeMs) / 1_000)),
  }));
  return { blocks, nextPage: pageOf(end), index, ageMs };
};

/** Finds the host and the DIP of a request in the state applied here. `apply` checks them again. */
async function ownerOf(
  replica: ReplicaView,
  request: {
    readonly host?: string | null;
    readonly incarnation?: number | null;
    readonly tenant?: string | null;
    readonly dip?: string | null;
  },
  call: CallContext,
): Promise<{ readonly hostId: HostId; readonly incarnation: number; readonly dipId: DipId }> {
  const name = checkName(request.host, "host");
  const incarnation = request.incarnation ?? 0;
  const address = checkAddress(request.dip, "dip");
  const tenant = tenantOf(request.tenant, "tenant");
  const look = () => {
    const host = replica.state.hostByName(name);
    const dipId = host?.dips.find((id) => {
      const dip = replica.state.dip(id);
      return dip?.address === address && dip.tenant === tenant;
    });
    return { host, dipId };
  };
  let { host, dipId } = look();
  if (host === null || host.incarnation < incarnation || dipId === undefined) {
    await readPoint(replica, false, budget(call)); // this replica may not have applied the registration yet
    ({ host, dipId } = look());
  }
  if (host === null) throw new AnantaError("NOT_FOUND", `host "${name}" is not registered; call Register first`);
  if (dipId === undefined)
    throw new AnantaError("PERMISSION_DENIED", `${address} (tenant "${tenant}") is not a DIP of host "${name}"`);
  return { hostId: host.hostId, incarnation, dipId };
}

/** Finds a DIP that has a host, or that has left its host and still has ports in quarantine. */
function dipIdOf(replica: ReplicaView, tenant: string, address: IpAddress): DipId {
  const { state } = replica;
  const dip = state.dipAt(tenant, address);
  if (dip !== null && (dip.hostId !== null || state.snatBlocks({ dip: dip.dipId }).length > 0)) return dip.dipId;
  throw new AnantaError("NOT_FOUND", `no host has the DIP ${address} of tenant "${tenant}"`);
}

/** Parses the (VIP, protocol) at which the previous page ended. */
export function spaceOfPage(page: string): SnatSpace | null {
  if (page === "") return null;
  const [, vip = "", protocol = ""] = /^([0-9a-f.:]{2,45})\/(6|17)$/.exec(page) ?? [];
  const address = parseIpAddress(vip);
  if (address === null) throw noPage(page);
  return { vip: address, protocol: protocol === "6" ? 6 : 17 };
}

/** Text that `spaceOfPage` parses; empty: no further page. */
export const pageOf = (end: SnatSpace | null): string => (end === null ? "" : `${end.vip}/${end.protocol}`);
