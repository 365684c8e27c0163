/** Names of VIPs: the client's resolver asks the Managers. */
import { writeFileSync } from "node:fs";
import { ananta } from "../site/ananta.js";
import { on } from "../site/commands.js";
import { CONTAINER, inFolder, managerAddress, VIP } from "../site/plan.js";
import { DNS_ZONE } from "../site/site-file.js";
import { managerNumbers } from "../site/size.js";
import { expect, type Check } from "./check.js";
import { withNameServers } from "./tools.js";

const NAME = `web.${DNS_ZONE}`;

const nameReachesVip: Check = {
  title: "curl and nc reach a VIP by its DNS name",
  async run() {
    const seen = await withNameServers(
      managerNumbers().map(managerAddress),
      `curl -4 -sS -m 10 -w '%{remote_ip}\\n' -o /dev/null http://${NAME}/who
      nc -4 -v -z -w 10 ${NAME} 80 2>&1`,
    );
    return expect(seen.startsWith(`${VIP.ipv4}\n`) && seen.includes("succeeded"), seen.trim().replaceAll("\n", "; "));
  },
};

const udpByName: Check = {
  title: "A UDP service of a VIP answers to its DNS name",
  async run() {
    const name = `${CONTAINER.name}.${DNS_ZONE}`;
    const said = await withNameServers(
      managerNumbers().map(managerAddress),
      `nc -4 -uz -w 1 ${name} 53; dig -4 @${name} +short who.test`,
    );
    return expect(said.trim() === CONTAINER.ipv4, `${name}:53/udp answers ${said.trim()}`);
  },
};

const everyManagerAnswers: Check = {
  title: "dig gets the same answer from every Manager, over UDP and TCP",
  async run() {
    const answers = await Promise.all(
      managerNumbers().flatMap((n) =>
        ["+notcp", "+tcp"].map((way) => on("client", `dig +short +dnssec ${way} @${managerAddress(n)} ${NAME}`)),
      ),
    );
    return expect(
      answers.every((answer) => answer === `${VIP.ipv4}\n`),
      `${answers.length} answers, ${[...new Set(answers.map((answer) => answer.trim()))].join(", ")}`,
    );
  },
};

const zoneIsValid: Check = {
  title: "named-checkzone and drill accept the zone",
  async run() {
    writeFileSync(inFolder("zone"), await ananta("dns zone"));
    const checked = await on("client", `named-checkzone -i full ${DNS_ZONE} ${inFolder("zone")}`);
    const drilled = await on("client", `drill @${managerAddress(1)} ${DNS_ZONE} SOA`);
    return expect(checked.includes("OK") && drilled.includes("rcode: NOERROR"), checked.trim().replaceAll("\n", "; "));
  },
};

export const dns: readonly Check[] = [nameReachesVip, udpByName, everyManagerAnswers, zoneIsValid];
