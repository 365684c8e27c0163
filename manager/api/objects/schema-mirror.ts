/** Schema of the spec of a MirrorSession; see `schema`. */
import { z } from "zod";
import { familyOf } from "../../../lib/core/address.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { parseUtcTime } from "../../../lib/core/utc-time.js";
import type { MirrorSessionSpec } from "../../state/mirrors/mirror-session.js";
import { show } from "./schema-messages.js";
import { always, error, integer, ipAddress, isMapping, mapping } from "./schema-values.js";

const TIME_RIGHT = 'write it in UTC, as in "2026-12-24T12:00:00Z"';
const timeOption = error((input) => `${show(input)} is not a time; ${TIME_RIGHT}`, TIME_RIGHT);

export const mirrorSessionSpec = z
  .strictObject(
    {
      dip: ipAddress("10.0.0.4").describe("DIP of the machine whose packets are copied, in both directions."),
      target: ipAddress("10.0.0.9").describe(
        "DIP of another machine of the same tenant, which gets the copies in VXLAN at UDP port 4789.",
      ),
      until: z
        .string(timeOption)
        .refine((text) => parseUtcTime(text) !== null, timeOption)
        .describe("Time in UTC at which the session ends by itself, at most 7 days ahead."),
      vni: integer("a VXLAN network identifier", "use 1 to 16777215", 1, 16_777_215)
        .default(1)
        .describe("VXLAN network identifier of the copies, which tells sessions with the same target apart."),
      packetBytes: integer("a length in bytes", "use 64 to 65535", 64, 65_535)
        .default(65_535)
        .describe("Maximum number of bytes copied of each packet, 64 to 65535."),
      packetsPerSecond: integer("a rate", "use 1 to 100000", 1, 100_000)
        .default(20_000)
        .describe("Maximum number of packets copied per second, 1 to 100000. Others are left out and counted."),
    },
    mapping("a mapping with dip, target and until"),
  )
  .superRefine((value: unknown, context) => {
    if (!isMapping(value)) return;
    const { dip, target } = value;
    if (typeof dip !== "string" || typeof target !== "string") return;
    const refuse = (message: string): unknown => context.addIssue({ code: "custom", path: ["target"], message });
    if (dip === target) refuse("it is spec.dip itself; use another machine");
    else if (dip.includes(":") !== target.includes(":"))
      refuse(`${target} is ${family(target)}, and spec.dip ${dip} is ${family(dip)}; use addresses of one family`);
  }, always());

const family = (address: string): string => (familyOf(address as IpAddress) === "ipv6" ? "IPv6" : "IPv4");

export const mirrorSessionSpecOf = (parsed: z.output<typeof mirrorSessionSpec>): MirrorSessionSpec => ({
  ...parsed,
  dip: parsed.dip as IpAddress,
  target: parsed.target as IpAddress,
});
