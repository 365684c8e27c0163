/** Names of VIPs: the client's resolver asks the Managers. */
import { writeFileSync } from "node:fs";
import { ananta } from "../site/ananta.js";
import { on } from "../site/commands.js";
import { inFolder, managerAddress, VIP } from "../site/plan.js";
import { DNS_ZONE } from "../site/site-file.js";
import { managerNumbers } from "../site/size.js";
import { expect, type Check } from "./check.js";

const NAME = `web.${DNS_ZONE}`;

const nameReachesVip: Check = {
  title: "curl and nc reach a VIP by its DNS name",
  async run() {
    const file = inFolder("resolv.conf");
    writeFileSync(
      file,
      managerNumbers()
        .map((n) => `nameserver ${managerAddress(n)}\n`)
        .join(""),
    );
    // The command has its own mounts, so that the file of this machine stays.
    const seen = await on(
      "client",
      `mount --bind ${file} /etc/resolv.conf
      curl -4 -sS -m 10 -w '%{remote_ip}\\n' -o /dev/null http://${NAME}/who
      nc -4 -v -z -w 3 ${NAME} 80 2>&1`,
    );
    return expect(seen.startsWith(`${VIP.ipv4}\n`) && seen.includes("succeeded"), seen.trim().replaceAll("\n", "; "));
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

export const dns: readonly Check[] = [nameReachesVip, everyManagerAnswers, zoneIsValid];
