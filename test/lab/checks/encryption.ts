/** Connections between Managers, MUXes, Host Agents and operators. The site requires TLS. */
import { readFileSync } from "node:fs";
import { readPcap } from "../../packet/pcap.js";
import { ananta } from "../site/ananta.js";
import { pool, vipOnly } from "../site/objects.js";
import { CONTAINER, inFolder } from "../site/plan.js";
import { expect, type Check } from "./check.js";
import { readableNames } from "./readable-names.js";
import { startTcpdump, stopTcpdump } from "./tcpdump.js";
import { create } from "./undone.js";

const TENANT = "captured-tenant";
const POOL = "captured-pool";
const VIP = "captured-vip";
const ADDRESS = "203.0.113.79";

export const encryption: Check = {
  title: "tcpdump at the Managers: their connections hold no readable name of a tenant, pool or VIP",
  async run() {
    const file = inFolder("managers.pcap");
    const dump = await startTcpdump({ server: "managers", nic: "any", filter: `-s 0 -w ${file} tcp` });
    await create([
      `\napiVersion: ananta/v1\nkind: Tenant\nmetadata: { name: ${TENANT} }\nspec: {}\n`,
      pool(POOL, [CONTAINER.ipv4], { tenant: TENANT }),
      vipOnly(VIP, ADDRESS, `{ name: http, protocol: tcp, port: 80, pool: ${POOL}, backendPort: 8080 }`, "", TENANT),
    ]);
    const listed = await ananta(`get vips -t ${TENANT}`);
    await ananta(`delete -t ${TENANT} vip/${VIP} pool/${POOL}`);
    await stopTcpdump(dump);
    const capture = readFileSync(file);
    const { packets } = readPcap(capture);
    const names = readableNames(capture, [TENANT, POOL, VIP]);
    return expect(
      listed.includes(VIP) && packets.length > 0 && names.length === 0,
      `${packets.length} packets, ${names.length === 0 ? "no name" : names.join(", ")}`,
    );
  },
};
