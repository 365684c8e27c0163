/**
 * MirrorSession: the host of a backend sends copies of all its packets to another backend of the same tenant
 * (docs/internals/decisions/0037-mirror-in-vxlan.md).
 */
import { LEVEL_OF } from "../core/feature-level.js";
import { parseUtcTime } from "../core/utc-time.js";
import type { Definition } from "./definition.js";
import { address, integer, record, text, type ValueOf } from "./fields.js";
import type { Complain } from "./problems.js";
import { isMapping } from "./unchecked.js";

const spec = record(
  "a mapping with dip, target and until",
  {
    dip: address("10.0.0.4", { description: "DIP of the backend whose packets are copied, in both directions." }),
    target: address("10.0.0.9", {
      description: "DIP of another backend of the same tenant, which gets the copies in VXLAN at UDP port 4789.",
    }),
    until: text("a time", {
      accepts: (time) => parseUtcTime(time) !== null,
      advice: 'write it in UTC, as in "2026-12-24T12:00:00Z"',
      description: "Time in UTC at which the session ends by itself, at most 7 days ahead.",
    }),
    vni: integer("a VXLAN network identifier", 1, 16_777_215, {
      default: 1,
      description: "VXLAN network identifier of the copies, which tells sessions with the same target apart.",
    }),
    packetBytes: integer("a length in bytes", 64, 65_535, {
      default: 65_535,
      description: "Maximum number of bytes copied of each packet, 64 to 65535.",
    }),
    packetsPerSecond: integer("a rate", 1, 100_000, {
      default: 20_000,
      description: "Maximum number of packets copied per second, 1 to 100000. Others are left out and counted.",
    }),
  },
  { check: checkTarget },
);

export type MirrorSessionSpec = ValueOf<typeof spec>;

export const MIRROR_SESSION: Definition<MirrorSessionSpec> = {
  description:
    "Copies of all packets of a backend, sent to another backend of its tenant. Needs feature level 5 of the cluster.",
  level: LEVEL_OF.mirrors,
  aliases: ["ms"],
  spec,
  columns: { DIP: ({ dip }) => dip, TARGET: ({ target }) => target, UNTIL: ({ until }) => until },
  wideColumns: { VNI: ({ vni }) => vni },
};

const family = (address: string): string => (address.includes(":") ? "IPv6" : "IPv4");

function checkTarget(session: unknown, complain: Complain): void {
  const { dip, target } = isMapping(session) ? session : {};
  if (typeof dip !== "string" || typeof target !== "string") return;
  if (dip === target) complain(["target"], "it is spec.dip itself; use another machine");
  else if (family(dip) !== family(target)) {
    const message = `${target} is ${family(target)}, and spec.dip ${dip} is ${family(dip)}; use addresses of one family`;
    complain(["target"], message);
  }
}
