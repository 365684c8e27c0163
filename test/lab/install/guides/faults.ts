/** The pages for a site on which something has gone wrong. */
import { until } from "../../../kit/until.js";
import { on } from "../../site/commands.js";
import { changeAddress, untilFenced } from "../checks/bad-days.js";
import { endRotationLoad } from "../checks/rotation.js";
import { Guide } from "../guide.js";
import { SYSTEMS, WEB1, WEB2, WEB3 } from "../lan.js";
import { Load } from "../load.js";
import { install } from "../packages.js";
import { VIP } from "../readme.js";
import { given, leaves, untilServedBy } from "../sites.js";
import type { PageCheck } from "./kit.js";

const NO_TUNNEL = `table bridge firewall { chain forward { type filter hook forward priority 0;
  oifname web3 udp dport 4754 drop; oifname web3 ip protocol 4 drop; }; }`;

const OFFICE = `{apiVersion: ananta/v1, kind: SecurityGroup, metadata: {name: office},
  spec: {rules: [{direction: in, priority: 100, action: allow, protocol: all, peer: 10.0.0.128/25}]}}`;

export const troubleshooting: PageCheck = {
  title: "docs/how-to/troubleshooting.md finds a wrong port, a stopped service, a firewall and a security group",
  needs: ["nft"],
  async run() {
    await given("three servers");
    const withFault = (plant: () => Promise<unknown>, mend?: () => Promise<unknown>) => {
      return async (type: () => Promise<void>): Promise<void> => {
        await plant();
        await type();
        await mend?.();
        await untilServedBy(SYSTEMS);
      };
    };
    return new Guide("how-to/troubleshooting").followAll({
      "Connections are refused": withFault(() => WEB1.attempt("ananta expose web --port 80:8080")),
      "One backend gets no connections": withFault(
        () => WEB2.run("systemctl stop nginx"),
        () => WEB2.run("systemctl start nginx"),
      ),
      "Connections time out": withFault(
        () => on("switch", `nft '${NO_TUNNEL}'`),
        () => on("switch", "nft delete table bridge firewall"),
      ),
      "Only some clients fail": withFault(
        () =>
          WEB1.run(`echo '${OFFICE}' | ananta apply -f -
            ananta get vip web -o yaml | sed '/securityGroups/d; /^spec:/a\\  securityGroups: [office]' | ananta apply -f -`),
        () => WEB1.run("ananta rollback vip web; ananta delete securitygroup office"),
      ),
    });
  },
};

export const replaceKeys: PageCheck = {
  title: "docs/how-to/replace-keys.md revokes a credential, and rotates the CA under load and after a theft",
  async run() {
    await given("three servers");
    leaves(null);
    let requests = "";
    const summary = await new Guide("how-to/replace-keys").followAll({
      async "Rotate the CA"(type) {
        const load = await Load.begin();
        await type();
        requests = await endRotationLoad(load);
      },
      async "After the theft of a server"(type) {
        await WEB3.switchOff();
        await until("the loss of web3", () => WEB1.run("ananta pool health | grep 'does not answer'"));
        await type();
      },
    });
    await untilServedBy([WEB1, WEB2]);
    return `${summary}; ${requests}`;
  },
};

export const recovery: PageCheck = {
  title: "docs/how-to/backup-and-recovery.md leads from one survivor back to three servers",
  async run() {
    await given("three servers");
    leaves(null);
    const summary = await new Guide("how-to/backup-and-recovery").followAll({
      async "Recover from a lost majority"(type) {
        await Promise.all([WEB1.switchOff(), WEB2.switchOff()]);
        await until("a reply of the survivor", () => on("client", `curl -sf -m 1 http://${VIP}/`));
        await type();
      },
      async "Return to three servers"(type) {
        await Promise.all([WEB1.renew().then(() => install(WEB1)), WEB2.boot()]);
        await untilFenced(WEB2);
        await type();
        await untilServedBy(SYSTEMS);
      },
      "A server has another address": (type) => changeAddress(WEB2, "10.0.0.22").then(type),
    });
    await untilServedBy(SYSTEMS);
    return summary;
  },
};
