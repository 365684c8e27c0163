/** The pages that need a router or a second network. */
import { readFileSync, writeFileSync } from "node:fs";
import { until } from "../../../kit/until.js";
import { defer, expect } from "../../checks/check.js";
import { on, Program } from "../../site/commands.js";
import { makeServer, makeSwitch, plugIn } from "../../site/network.js";
import { inFolder } from "../../site/plan.js";
import { Guide } from "../guide.js";
import { typeOnLan, WEB1, WEB2, WEB3 } from "../lan.js";
import { given, leaves } from "../sites.js";
import { addRouter, deleteLater, type PageCheck, removeLater } from "./kit.js";

const PARTNER = `require("http").createServer((q, r) => r.end(q.socket.remoteAddress)).listen(80, "0.0.0.0")`;

async function routeOutside(): Promise<void> {
  await addRouter();
  for (const system of [WEB1, WEB2]) {
    await system.run("ip route add default via 10.0.0.1");
    // A server that has lost its default route is unhealthy, unlike one that has started without.
    defer(() => system.run("ip route del default; systemctl restart ananta-agent ananta-mux"));
  }
}

export const outboundAddress: PageCheck = {
  title: "docs/how-to/outbound-address.md shows a partner one address",
  async run() {
    await given("three servers");
    await routeOutside();
    await on("outside", "ip address add 198.51.100.8/24 dev eth0");
    for (const place of ["outside", "client"]) {
      const partner = new Program(place, `node -e '${PARTNER}.on("listening", console.log)'`);
      await until("the partner's server", () => partner.output !== "");
    }
    const guide = new Guide("how-to/outbound-address");
    await WEB1.run(guide.fileScript("out.yaml"));
    deleteLater("vip/out pool/out");
    return guide.followAll({
      async "Create the address"(type) {
        await type();
        const seen = await WEB1.run("curl -s http://10.0.0.2/");
        expect(seen === WEB1.address, `a neighbour sees ${seen}`);
      },
    });
  },
};

export const severalNetworks: PageCheck = {
  title: "docs/how-to/several-networks.md serves a DMZ, and a client behind its router",
  async run() {
    await given("three servers");
    await routeOutside();
    await on("router", "ip rule add iif eth0 from 10.30.0.0/24 to 198.51.100.0/24 blackhole"); // no way round the DMZ
    removeLater("dmz", "dmz-client");
    await makeSwitch("dmz");
    await makeServer("dmz-client");
    for (const [server, last] of Object.entries({ router: 1, "dmz-client": 2, web1: 11, web2: 12 })) {
      await plugIn({ server: "dmz", nic: server }, { server, nic: "eth1" });
      await on(server, `ip address add 10.30.0.${last}/24 dev eth1`);
    }
    const guide = new Guide("how-to/several-networks");
    await WEB1.run(guide.fileScript("dmz.yaml"));
    deleteLater("vip/shop pool/shop addresspool/dmz");
    const summary = await guide.followAll();
    for (const system of [WEB1, WEB2]) defer(() => system.run("ip rule del table 30"));
    defer(() => WEB3.run("ip route del 10.30.0.0/24"));
    const request = "curl -sf -m 2 http://10.30.0.50/";
    await until("a reply through the DMZ's router", () => on("outside", request));
    await WEB1.run("ananta pool add shop web3");
    await until("a reply through the LAN's router", () => on("dmz-client", `${request} | grep web3`));
    return summary;
  },
};

export const bgp: PageCheck = {
  title: "docs/how-to/bgp.md announces a VIP to BIRD, with BFD and a password",
  needs: ["bird", "birdc"],
  async run() {
    await given("installed");
    leaves(null);
    await routeOutside();
    const [settings, socket] = [inFolder("bird.conf"), inFolder("bird.ctl")];
    const guide = new Guide("how-to/bgp", (place, command) =>
      typeOnLan(place === "client" ? "outside" : place, command.replace("birdc", `birdc -s '${socket}'`)),
    );
    const plain = guide.file("/etc/bird/bird.conf");
    writeFileSync(settings, plain);
    const bird = new Program("router", `bird -f -c '${settings}' -s '${socket}'`);
    return guide.followAll({
      async "Add BFD and a password"(type) {
        const page = readFileSync("docs/how-to/bgp.md", "utf8");
        const [, protocol, options, routes] = /add `(.*?)`, and put `(.*?)`.*```json(.*?)```/s.exec(page) ?? [];
        writeFileSync(settings, `${protocol}\n${plain.replace("local as", `${options} $&`)}`);
        bird.signal("SIGHUP");
        for (const system of [WEB1, WEB2]) {
          const path = `${system.pathOf("..")}/etc/ananta/mux.json`;
          writeFileSync(
            path,
            JSON.stringify({ ...JSON.parse(readFileSync(path, "utf8")), ...JSON.parse(`{${routes}}`) }),
          );
        }
        await type();
        await until("a healthy site", () => WEB1.run("ananta status"));
        await on("outside", "curl -sf http://203.0.113.10/");
      },
    });
  },
};
