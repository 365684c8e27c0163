/** Parts of the contract of a Service that Kubernetes' own tests leave out. */
import { until } from "../../../kit/until.js";
import { defer, expect, type Check } from "../../checks/check.js";
import { on } from "../../site/commands.js";
import { ananta } from "../chart.js";
import { kubectl } from "../cluster.js";
import { CLIENT, CLIENT_IPV6 } from "../network.js";
import {
  callFromPod,
  calls,
  DNS,
  HTTP,
  LOCAL,
  pods,
  podsIn,
  query,
  serviceNamed,
  viaNodes,
  type ServiceCheck,
} from "../workloads.js";

export const EVEN_SPREAD: ServiceCheck = {
  title: "one pod on one node and three on the other get equal shares, and see the client's address",
  run: async (services) => {
    const names = ["even-1a", "even-2a", "even-2b", "even-2c"];
    await pods(...names);
    const address = await services.expose("even", "even", services.backends === "nodes" ? LOCAL : {});
    // The first health check of a node may come before its kube-proxy knows the Service.
    await until("all members to be up", async () => {
      const listed = await ananta("get pools --all-tenants -o json");
      return listed.match(/"health": "[^"]*"/g)?.every((health) => health.endsWith('"up"')) === true;
    });
    await until("all pods", async () => podsIn(await calls(address, 60)).length === names.length);
    const answers = await calls(address, 4_000);
    expect(answers.length === 4_000 && answers.every(({ caller }) => caller === CLIENT), "other callers");
    const shares = names.map((name) => answers.filter(({ pod }) => pod === name).length / 40);
    return expect(
      shares.every((share) => Math.abs(share - 25) <= 3),
      `${shares.map((share) => share.toFixed(1)).join(", ")} % of 4,000 connections`,
    );
  },
};

export const DUAL_STACK: ServiceCheck = {
  title: "a dual-stack Service answers TCP and UDP in both families",
  run: async (services) => {
    await pods("web-1a", "web-2a");
    await services.expose("dual", "web", { ...LOCAL, ipFamilyPolicy: "RequireDualStack", ports: [HTTP, DNS] });
    const [ipv4 = "", ipv6 = ""] = (await serviceNamed("dual")).ingress.map(({ ip }) => ip);
    for (const [target, client] of Object.entries({ [ipv4]: CLIENT, [`\\[${ipv6}\\]`]: CLIENT_IPV6 })) {
      await until(`both pods at ${target}`, async () => {
        const answers = await calls(target, 20);
        return podsIn(answers).length === 2 && answers.every(({ caller }) => caller === client);
      });
    }
    await until(`DNS at ${ipv4}`, () => query(ipv4));
    await until(`DNS at ${ipv6}`, () => on("client", `dig +tries=1 +time=1 @${ipv6} who TXT`));
    return `${ipv4} and ${ipv6}`;
  },
};

const sharing: ServiceCheck = {
  title: "two Services share a requested address, and a third one is told why it cannot",
  run: async (services) => {
    await pods("web-1a", "web-2a");
    const address = "10.20.0.190";
    const annotations = { "ananta/sharing-key": "front", "ananta/addresses": address };
    await services.expose("share-http", "web", {}, annotations);
    await services.expose("share-dns", "web", { ports: [DNS] }, annotations);
    await services.create("share-late", "web", {}, annotations);
    await until("HTTP", () => calls(address));
    await until("DNS", () => query(address));
    const told = /Warning +SharingConflict .* (Service .*)/;
    return until("an Event", async () => told.exec(await kubectl("describe service share-late"))?.[1] ?? false);
  },
};

const sctp: ServiceCheck = {
  title: "a Service with an SCTP port serves its other ports, and says what it leaves out",
  run: async (services) => {
    await pods("web-1a", "web-2a");
    await services.create("mixed", "web", { ports: [HTTP, { name: "signals", protocol: "SCTP", port: 9 }] });
    const { ingress, conditions } = await until("a condition", async () => {
      const service = await serviceNamed("mixed");
      return service.conditions[0]?.reason === "UnsupportedProtocol" && service;
    });
    await until("HTTP", () => calls(ingress[0]?.ip ?? ""));
    return conditions[0]?.message ?? "";
  },
};

const CLIENTS = Array.from({ length: 40 }, (_, n) => `198.51.100.${100 + n}`);

const growth: ServiceCheck = {
  title: "clients with affinity keep their pod when pods come, also on another node",
  run: async (services) => {
    const addresses = (verb: string): Promise<string> =>
      on("client", CLIENTS.map((client) => `ip address ${verb} ${client}/24 dev eth0`).join("\n"));
    await Promise.all([addresses("add"), pods("shop-1a", "shop-1b")]);
    defer(() => addresses("delete"));
    const address = await services.expose("sticky", "shop", { ...LOCAL, sessionAffinity: "ClientIP" });
    const round = async (clients: readonly string[]): Promise<readonly string[]> => {
      const each = clients.map((client) => `curl -sSf -m 2 --interface ${client} http://${address}/`);
      return (await on("client", each.join("\n"))).match(/^\S+/gm) ?? [];
    };
    const [former, later] = [CLIENTS.slice(0, 20), CLIENTS.slice(20)];
    await until("an answer", () => calls(address, 5));
    const before = await round(former);
    await pods("shop-2a", "shop-2b");
    await until("both nodes to be up", async () => {
      const listed = await ananta("get pools --all-tenants -o json");
      return new Set(listed.match(/"health": "[^"]*"/g)).size === 1 && /10\.(20\.0\.12|244\.2\.)/.test(listed);
    });
    const [after, newcomers] = [await round(former), await round(later)];
    expect(
      newcomers.some((pod) => pod.startsWith("shop-2")),
      "the new pods get no client",
    );
    return expect(after.join() === before.join(), `${after.filter((pod, at) => pod !== before[at]).length} of 20 move`);
  },
};

export const SERVICE_CHECKS: readonly ServiceCheck[] = [EVEN_SPREAD, DUAL_STACK, sharing, sctp, growth];

export const NODE_CHECKS: readonly Check[] = [
  {
    title: "with ipMode Proxy, pods reach a Service through the MUXes",
    run: async () => {
      await pods("web-1a", "web-2a", "caller-1a", "caller-2a");
      const address = await viaNodes.expose("proxy", "web", {}, { "ananta/ip-mode": "Proxy" });
      await until("the client", () => calls(address, 20));
      for (let round = 0; round < 6; round++)
        await Promise.all(["caller-1a", "caller-2a"].map((pod) => callFromPod(pod, address)));
      return "12 calls from both nodes";
    },
  },
  {
    title: "an excluded node gets no connections",
    run: async () => {
      await pods("web-1a", "web-2a");
      const label = "label node node1 node.kubernetes.io/exclude-from-external-load-balancers";
      const address = await viaNodes.expose("excluded", "web", LOCAL);
      const reaches = (names: string) => until(names, async () => podsIn(await calls(address, 30)).join() === names);
      await reaches("web-1a,web-2a");
      await kubectl(`${label}=`);
      await reaches("web-2a").finally(() => kubectl(`${label}-`));
      await reaches("web-1a,web-2a");
      return "until its label is removed";
    },
  },
];
