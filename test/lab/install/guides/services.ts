/** The pages that put a service behind a VIP. */
import { readFileSync, writeFileSync } from "node:fs";
import { until } from "../../../kit/until.js";
import { defer, expect } from "../../checks/check.js";
import { controlPlane } from "../../kubernetes/control-plane.js";
import { on, Program, shell } from "../../site/commands.js";
import { inFolder } from "../../site/plan.js";
import { fetchPackages } from "../debian-image.js";
import { Guide } from "../guide.js";
import { SYSTEMS, typeOnLan, WEB1, WEB2, WEB3 } from "../lan.js";
import { debianPackage } from "../packages.js";
import { PLAIN_SERVERS, type PlainServer } from "../plain-server.js";
import { VIP } from "../readme.js";
import { given, leaves, untilServedBy } from "../sites.js";
import type { System } from "../system.js";
import { deleteLater, type PageCheck } from "./kit.js";

export const threeServers: PageCheck = {
  title: "docs/start/three-servers.md leads from bare systems to a failover",
  async run() {
    const [file] = await Promise.all([debianPackage(), given("bare")]);
    leaves(null);
    for (const system of SYSTEMS) system.receive(file);
    const summary = await new Guide("start/three-servers").followAll({
      "Cause a failover": (type) => WEB1.switchOff().then(type),
    });
    await WEB1.boot();
    await untilServedBy(SYSTEMS);
    leaves("three servers");
    return summary;
  },
};

export const dnsServers: PageCheck = {
  title: "docs/how-to/dns-servers.md gives dnsmasq one address",
  async run() {
    const [packages] = await Promise.all([fetchPackages("dnsmasq"), given("three servers")]);
    for (const system of SYSTEMS) {
      defer(() => system.run("dpkg --purge dnsmasq"));
      await system.run(`mkdir -p /etc/dnsmasq.d; echo host-record=www.example.com,192.0.2.80 >/etc/dnsmasq.d/lab
        dpkg -i ${packages.map((file) => system.receive(file)).join(" ")}`);
    }
    deleteLater("vip/dns pool/dns");
    return new Guide("how-to/dns-servers").followAll();
  },
};

/** Holds OpenVPN's port. It is not ready when systemctl returns, like most services. */
const VPN_UNIT =
  "[Service]\\nExecStart=sh -c \\047sleep 1; exec systemd-socket-activate -d -l 0.0.0.0:1194 sleep infinity\\047\\n";

export const coldStandby: PageCheck = {
  title: "docs/how-to/promote-a-standby.md runs a unit on the active server only, also across a loss of power",
  async run() {
    await given("three servers");
    leaves(null); // the agents keep their commands
    const page = readFileSync("docs/how-to/promote-a-standby.md", "utf8");
    const commands = JSON.parse(`{${/^"memberCommands": \{\n[^]*?^\}/m.exec(page)?.[0] ?? ""}}`) as object;
    for (const system of [WEB1, WEB2]) {
      const settings = JSON.parse(await system.run("cat /etc/ananta/agent.json")) as object;
      writeFileSync(inFolder("agent.json"), JSON.stringify({ ...settings, ...commands }));
      await system.run(`cat ${system.receive(inFolder("agent.json"))} >/etc/ananta/agent.json
        printf '${VPN_UNIT}' >/etc/systemd/system/openvpn-server@.service; ananta restart`);
    }
    const runs = async (system: System) => (await system.attempt("systemctl is-active openvpn-server@main")).code === 0;
    await new Guide("how-to/promote-a-standby").follow("A service that runs only on the active server");
    expect((await runs(WEB1)) && !(await runs(WEB2)), "the unit runs on web1 only");
    await WEB1.switchOff();
    await until("the unit on web2", () => runs(WEB2));
    await WEB1.boot();
    await until("a healthy pool", async () => (await WEB3.attempt("ananta pool health vpn")).code === 0);
    expect(!(await runs(WEB1)), "web1 has not started the unit after its boot");
    await WEB3.run("ananta pool switch vpn web1 --timeout 60s");
    return expect((await runs(WEB1)) && !(await runs(WEB2)), "a switch has moved it back");
  },
};

export const kubernetesApi: PageCheck = {
  title: "docs/how-to/kubernetes-api.md gives API servers one address, which outlives one of them",
  needs: ["etcd", "kube-apiserver", "kubectl", "openssl"],
  async run() {
    await given("two servers");
    for (const node of PLAIN_SERVERS) await node.plugIn();
    const folder = inFolder("control-plane");
    await shell(`rm -rf '${folder}'; mkdir '${folder}'`);
    const { etcd, apiServer, kubeconfig } = controlPlane({ folder, address: "10.0.0.55", port: 6443 });
    // The load balancer cannot tell that each has a store of its own.
    const start = ({ name, address }: PlainServer): readonly Program[] => [
      new Program(name, `${apiServer.join(" ")} --bind-address=${address}`),
      new Program(name, `${etcd.join(" ")} --data-dir=${folder}/${name}`),
    ];
    const variables = `export KUBECONFIG='${kubeconfig}' KUBECACHEDIR='${folder}'`;
    const guide = new Guide("how-to/kubernetes-api", (place, command) => typeOnLan(place, `${variables}; ${command}`));
    const programs: Program[] = [];
    deleteLater("vip/api pool/api");
    const summary = await guide.followAll({
      "Start the first API server"(type) {
        programs.push(...PLAIN_SERVERS.slice(0, 1).flatMap(start));
        return type();
      },
      "Add the others"(type) {
        programs.push(...PLAIN_SERVERS.slice(1).flatMap(start));
        return type();
      },
    });
    await programs[0]?.stop("SIGKILL");
    await on("client", `${variables}; for n in $(seq 10); do kubectl get --raw /readyz; done`);
    return summary;
  },
};

export const deploy: PageCheck = {
  title: "docs/how-to/deploy.md restarts, switches and reboots without a failed request",
  async run() {
    await given("three servers");
    deleteLater("vip/preview pool/green");
    // Each connection lasts for a second, so that a restart without a drain would break some.
    const requests = `curl -sf -m 20 --fail-early --rate 4/s -w "%{num_connects}\\n" "http://${VIP}/[1-5]"`;
    const report = `${requests} | grep -cx 0`; // requests that found their connection still open
    const clients = [1, 2, 3, 4].map(() => new Program("client", `sh -c 'while :; do ${report}; done'`));
    await until("the first replies", () => clients.every(({ output }) => output !== ""));
    const summary = await new Guide("how-to/deploy").followAll({
      async "After the reboot"(type) {
        await WEB2.switchOff();
        await WEB2.boot();
        await until("the end of the boot", () =>
          WEB2.run("for u in mux agent; do systemctl is-active ananta-$u; done"),
        );
        await type();
      },
    });
    const reports = (await Promise.all(clients.map((client) => client.stop("SIGKILL")))).join("").trim().split("\n");
    const broken = reports.filter((count) => count !== "4").length;
    return expect(broken === 0, `${summary}; ${broken} of ${reports.length} connections broke`);
  },
};
