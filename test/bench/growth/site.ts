/**
 * A site in one process: the replicated state machine, and a MUX whose tables follow it. VIPs have three rules and a
 * pool of six DIPs. Hosts have 13 backends, which belong to different pools.
 */
import { assert } from "../../../lib/core/assert.js";
import type { IpAddress, LogIndex } from "../../../lib/core/brands.js";
import type { ApiObject } from "../../../sandbox/control/manager-api.js";
import { objectsFromWire } from "../../../lib/documents/wire.js";
import { type Command, commandFormatOf } from "../../../manager/state/commands/commands.js";
import type { AppliedBatch, CommandResult } from "../../../manager/state/commands/results.js";
import { createStateMachine } from "../../../manager/state/index.js";
import { createMuxDataplane } from "../../../mux/dataplane/mux-dataplane.js";

export interface Size {
  readonly vips: number;
  readonly hosts: number;
}

const RULES = 3;
const MEMBERS = 6;
export const BACKENDS = 13;
const VIPS_PER_TENANT = 20;
const TCP = 6;
const MUX_ADDRESS = "192.0.2.1" as IpAddress;
const PORTS = 8;

const dipAddress = (dip: number): string => `10.${dip >> 16}.${(dip >> 8) & 255}.${dip & 255}`;

export class GrowingSite {
  readonly state = createStateMachine();
  readonly mux = createMuxDataplane({ address: MUX_ADDRESS });
  readonly #size: Size;
  #index = 0;

  constructor(size: Size) {
    this.#size = size;
    this.apply({
      kind: "bootstrap",
      clusterId: "growth",
      clusterEpoch: 1,
      hashKey: "0123456789abcdef",
      muxKey: "f".repeat(32),
    });
    const capacity = { rules: 65_536, snatRanges: 262_144 };
    this.apply({ kind: "join-mux", name: "mux-1", bootId: "boot", address: MUX_ADDRESS, capacity });
    const items = this.state.muxItems();
    assert(this.mux.tables.apply({ kind: "snapshot", items }, this.#index as LogIndex) === "in-force", "it has a view");
  }

  /** Applies the commands as one log entry. All must succeed. */
  apply(...commands: readonly Command[]): AppliedBatch {
    const batch = this.state.apply(
      {
        formatVersion: commandFormatOf(this.state.featureLevel),
        clusterTimeMs: this.#index,
        wallMs: this.#index,
        muxSafeIndex: this.#index as LogIndex,
        commands: commands.map((command) => ({ origin: null, command })),
      },
      ++this.#index as LogIndex,
    );
    for (const result of batch.results) assert(result.ok, `a command succeeds: ${result.ok ? "" : result.message}`);
    return batch;
  }

  /** Puts the changes of an entry in force on the MUX. */
  follow({ muxChanges, index }: AppliedBatch): void {
    const result = this.mux.tables.apply({ kind: "changes", changes: muxChanges }, index);
    assert(result === "in-force", `the MUX takes an update: ${result}`);
  }

  /** Adds VIP number `vip` with its pool, or changes the port of its backends. */
  vipCommands(vip: number, backendPort = 8_080): readonly Command[] {
    const metadata = { tenant: `tenant-${Math.floor(vip / VIPS_PER_TENANT)}`, name: `service-${vip}` };
    const members = Array.from({ length: MEMBERS }, (_, at) => ({ dip: dipAddress(vip * MEMBERS + at) }));
    const rules = Array.from({ length: RULES }, (_, at) => ({
      name: `rule-${at}`,
      protocol: TCP,
      port: 80 + at,
      pool: metadata.name,
      backendPort: backendPort + at,
    }));
    const objects: readonly ApiObject[] = [
      { metadata, backendPool: { members, maxMembers: MEMBERS } },
      {
        metadata,
        vip: {
          address: `203.${vip >> 16}.${(vip >> 8) & 255}.${vip & 255}`,
          rules,
          outbound: { pools: [metadata.name], maxPorts: 1_024 },
        },
      },
    ];
    return [{ kind: "apply-objects", objects: objectsFromWire(objects) }];
  }

  /** Makes the MUXes use all changes so far. */
  activate(): AppliedBatch {
    return this.apply({ kind: "activate", upToIndex: this.#index as LogIndex });
  }

  /** Registers a host. Each `boot` is another start of it. */
  hostCommand(host: number, boot = 0): Command {
    const { hosts, vips } = this.#size;
    const dips = Array.from({ length: BACKENDS }, (_, at) => {
      const dip = at * hosts + host;
      const tenant = `tenant-${Math.floor(Math.min(vips - 1, Math.floor(dip / MEMBERS)) / VIPS_PER_TENANT)}`;
      return {
        tenant,
        address: dipAddress(dip) as IpAddress,
        locator: dipAddress(dip).replace(/^10/, "100") as IpAddress,
      };
    });
    return { kind: "register-host", name: `host-${host}`, bootId: `boot-${boot}`, dips, heldRanges: [] };
  }

  /** Requests ports for a member of the VIP's pool. */
  allocation(vip: number): Command {
    const tenant = `tenant-${Math.floor(vip / VIPS_PER_TENANT)}`;
    const dip = this.state.inspect().dips.find(tenant, dipAddress(vip * MEMBERS) as IpAddress);
    assert(dip !== null && dip.hostId !== null, "the DIP has a host");
    const { incarnation } = this.state.host(dip.hostId)!; // it has DIPs
    const { hostId, dipId } = dip;
    return { kind: "allocate-snat", hostId, incarnation, dipId, protocol: TCP, ports: PORTS };
  }

  /** Returns the ports of a grant. */
  release(granted: Command, result: CommandResult | undefined): Command {
    assert(
      granted.kind === "allocate-snat" && result?.ok === true && result.value.kind === "snat-allocated",
      "a grant",
    );
    const { hostId, incarnation, dipId } = granted;
    return { kind: "release-snat", hostId, incarnation, dipId, blocks: result.value.blocks };
  }
}
