/**
 * The 19 cases of Kubernetes' own tests of load balancers (test/e2e/network/loadbalancer.go), in their order. Most use
 * the pods web-1a and web-2a, one on each node.
 */
import { until } from "../../../kit/until.js";
import { expect } from "../../checks/check.js";
import { on, Program } from "../../site/commands.js";
import { apply, kubectl, TIMEOUT } from "../cluster.js";
import { figures } from "../figures.js";
import { LARGE_BYTES } from "../images.js";
import { CLIENT, nodeAddresses, OTHER_CLIENT } from "../network.js";
import {
  addressOf,
  ALL_SERVICES,
  callFromPod,
  calls,
  change,
  DNS,
  HTTP,
  LOCAL,
  podAddress,
  pods,
  podsIn,
  podTemplate,
  query,
  reachesBoth,
  serviceNamed,
  stopsWorking,
  type ServiceCheck,
  type Services,
} from "../workloads.js";

const BOTH = ["web-1a", "web-2a"];
const [NODE1, NODE2] = [nodeAddresses(1)[0], nodeAddresses(2)[0]];
const LOAD_BALANCER = { type: "LoadBalancer", loadBalancerClass: "ananta" };
const POLICIES = ["Cluster", "Local"] as const;

const upstream = (title: string, run: ServiceCheck["run"]): ServiceCheck => {
  const passed = new Set<Services>();
  return {
    title: `upstream: ${title}`,
    run: async (services) => {
      await pods(...BOTH);
      const seen = await run(services);
      if (passed.add(services).size === ALL_SERVICES.length) figures.upstreamCases++;
      return seen;
    },
  };
};

const changesOfType = (port: typeof HTTP, call: (target: string) => Promise<unknown>, nodePort: number): ServiceCheck =>
  upstream(`a ${port.protocol} Service changes its type, its ports and its pods`, async (services) => {
    const name = `type-${port.name}`;
    const answers = (target: string): Promise<unknown> => until(target, () => call(target));
    await services.create(name, "web", { type: "ClusterIP", loadBalancerClass: undefined, ports: [port] });
    await change(name, { type: "NodePort", ports: [{ ...port, nodePort }] });
    await answers(`${NODE1}:${nodePort}`);
    await change(name, LOAD_BALANCER);
    const address = await addressOf(name);
    await answers(`${address}:${port.port}`);
    await change(name, { ports: [{ ...port, nodePort: nodePort + 1 }] });
    await answers(`${NODE1}:${nodePort + 1}`);
    await answers(`${address}:${port.port}`);
    await change(name, { ports: [{ ...port, port: 8_000, nodePort: nodePort + 1 }] });
    const target = `${address}:8000`;
    await answers(target);
    await change(name, { selector: { app: "none" } });
    await stopsWorking("answers, and a refusal", () => call(target), /refused|Couldn't connect/i);
    await change(name, { selector: { app: "web" } });
    await answers(target);
    expect((await addressOf(name)) === address, "the address has changed");
    await change(name, { type: "ClusterIP", loadBalancerClass: null, ports: [port] });
    await stopsWorking(target, () => call(target));
    return `${address} throughout`;
  });

const sourceRanges = upstream("source ranges admit and shut out clients and pods", async (services) => {
  const [admitted = "", other = ""] = await Promise.all(BOTH.map(podAddress));
  const ranges = (...addresses: string[]) => ({ loadBalancerSourceRanges: addresses.map((each) => `${each}/32`) });
  const address = await services.expose("ranges", "web", ranges(CLIENT, admitted));
  const first = [() => calls(address, 5), () => callFromPod("web-1a", address)];
  const second = [() => calls(address, 1, `-m 1 --interface ${OTHER_CLIENT}`), () => callFromPod("web-2a", address)];
  const only = async (open: typeof first, closed: typeof first): Promise<void> => {
    await Promise.all(open.map((call) => until("an admitted caller", call)));
    await Promise.all(closed.map((call) => stopsWorking("another caller", call)));
  };
  await only(first, second);
  await change("ranges", ranges(OTHER_CLIENT, other));
  await only(second, first);
  await change("ranges", ranges());
  await only([...first, ...second], []);
  return "set, changed and cleared";
});

const sticks = (address: string): Promise<unknown> =>
  until("one pod for 40 connections", async () => podsIn(await calls(address, 40)).length === 1);

const affinity = POLICIES.flatMap((externalTrafficPolicy) => {
  const name = externalTrafficPolicy.toLowerCase();
  return [
    upstream(`affinity holds with the policy ${externalTrafficPolicy}`, async (services) => {
      const address = await services.expose(`sticky-${name}`, "web", {
        externalTrafficPolicy,
        sessionAffinity: "ClientIP",
      });
      await sticks(address);
      // The client moves once more if the second node passes its health check later.
      await on("client", "sleep 2");
      const seen = podsIn(await calls(address, 100));
      return expect(seen.length === 1, `100 connections to ${seen.join(" and ")}`);
    }),
    upstream(`affinity can be switched with the policy ${externalTrafficPolicy}`, async (services) => {
      const address = await services.expose(`switch-${name}`, "web", { externalTrafficPolicy });
      await reachesBoth(address);
      await change(`switch-${name}`, { sessionAffinity: "ClientIP" });
      await sticks(address);
      await change(`switch-${name}`, { sessionAffinity: "None", sessionAffinityConfig: null });
      await reachesBoth(address);
      return "off, on and off";
    }),
  ];
});

const withoutNodePorts = upstream("a Service works without node ports, and when it gets them", async (services) => {
  const address = await services.expose("bare", "web", { allocateLoadBalancerNodePorts: false });
  const nodePort = async (): Promise<number | null> => (await serviceNamed("bare")).ports[0]?.nodePort ?? null;
  expect((await nodePort()) === null, "it has a node port");
  await reachesBoth(address);
  // Each download outlasts the time for which a host waits for its backend's answer to a SYN.
  const curl = "curl -sSf --limit-rate 4M -H 'Connection: close'";
  const sizes = await on("client", `set -o pipefail; ${curl} 'http://${address}/large?[1-6]' | wc -c`);
  expect(Number(sizes) === 6 * LARGE_BYTES, `${sizes.trim()} bytes in six downloads`);
  await change("bare", { allocateLoadBalancerNodePorts: true });
  await until("a node port", async () => (await nodePort()) ?? false);
  await reachesBoth(address);
  return "also with six large downloads";
});

const replacedPod = (where: string, app: string, node: number): ServiceCheck =>
  upstream(`a UDP client with a fixed port reaches a new pod on ${where} node`, async (services) => {
    const [old, heir] = [`${app}-1a`, `${app}-${node}b`];
    const [address] = await Promise.all([services.expose(app, app, { ports: [DNS] }), pods(old)]);
    const reaches = (pod: string) => until(pod, async () => (await query(address, `-b ${CLIENT}#54321`)) === pod);
    await reaches(old);
    await pods(heir);
    await kubectl(`delete pod ${old} --wait=false`);
    await reaches(heir);
    return `${old}, then ${heir}`;
  });

const rollingUpdate = (externalTrafficPolicy: string): ServiceCheck =>
  upstream(
    `a rolling update of a DaemonSet loses at most 5 % with the policy ${externalTrafficPolicy}`,
    async (services) => {
      const name = `roll-${externalTrafficPolicy.toLowerCase()}`;
      const spec = { selector: { matchLabels: { app: name } }, template: podTemplate(name, 2) };
      await apply({ apiVersion: "apps/v1", kind: "DaemonSet", metadata: { name }, spec });
      const rolledOut = (): Promise<string> => kubectl(`rollout status daemonset ${name} ${TIMEOUT}`);
      const [address] = await Promise.all([services.expose(name, name, { externalTrafficPolicy }), rolledOut()]);
      await reachesBoth(address);
      const curl = `curl -s -m 1 --rate 50/s -H Connection:close -w '%{stderr}=%{http_code}=' 'http://${address}/[1-99999]'`;
      const load = new Program("client", curl);
      await kubectl(`rollout restart daemonset ${name}`);
      await rolledOut();
      const codes = (await load.stop()).match(/=\d{3}=/g) ?? [];
      const failed = codes.filter((code) => code !== "=200=").length;
      return expect(codes.length >= 100 && failed <= codes.length / 20, `${failed} of ${codes.length} failed`);
    },
  );

const seesOnly = (caller: string, call: () => ReturnType<typeof calls>): Promise<string> =>
  until(`only ${caller}`, async () => (await call()).every((answer) => answer.caller === caller) && caller);

const local = [
  upstream("with the policy Local, pods see the client's address", async (services) => {
    const address = await services.expose("local", "web", LOCAL);
    return seesOnly(CLIENT, () => calls(address, 20));
  }),
  upstream("with the policy Local, they also see it through the node port", async (services) => {
    await services.expose("local-port", "web", LOCAL);
    const nodePort = (await serviceNamed("local-port")).ports[0]?.nodePort;
    for (const node of [NODE1, NODE2]) await seesOnly(CLIENT, () => calls(`${node}:${nodePort}`, 5));
    return CLIENT;
  }),
  upstream("with the policy Local, only nodes with pods pass the health check", async (services) => {
    const [address] = await Promise.all([services.expose("moving", "moving", LOCAL), pods("moving-1a")]);
    const { healthCheckNodePort } = await serviceNamed("moving");
    const health = `curl -s -m 2 -o /dev/null -o /dev/null -w '%{http_code} ' http://{${NODE1},${NODE2}}:${healthCheckNodePort}/`;
    for (const [pod, codes] of Object.entries({ "moving-1a": "200 503 ", "moving-2a": "503 200 " })) {
      await pods(pod);
      await until(`the codes ${codes}`, async () => (await on("client", health)) === codes);
      await until(`only ${pod}`, async () => podsIn(await calls(address, 20)).join() === pod);
      await kubectl(`delete pod ${pod} --wait=false`);
    }
    return "node1, then node2";
  }),
  upstream("with the policy Local, all nodes with pods get traffic", async (services) => {
    await reachesBoth(await services.expose("local-all", "web", LOCAL));
    return BOTH.join(" and ");
  }),
  upstream("with the policy Local, a pod that calls the address keeps its own", async (services) => {
    const [address] = await Promise.all([services.expose("local-pod", "web", LOCAL), pods("caller-2a")]);
    return seesOnly(await podAddress("caller-2a"), () => callFromPod("caller-2a", address));
  }),
  upstream("the policy can be changed", async (services) => {
    const address = await services.expose("policy", "web", LOCAL);
    await seesOnly(CLIENT, () => calls(address, 20));
    await change("policy", { externalTrafficPolicy: "Cluster" });
    await addressOf("policy");
    const isKept = services.backends === "pods";
    await until(isKept ? "the client as the caller" : "nodes as callers", async () =>
      (await calls(address, 20)).every(({ caller }) => (caller === CLIENT) === isKept),
    );
    await change("policy", LOCAL);
    await seesOnly(CLIENT, () => calls(address, 20));
    return "Local, Cluster and Local";
  }),
];

export const UPSTREAM_CHECKS: readonly ServiceCheck[] = [
  changesOfType(HTTP, calls, 30_080),
  changesOfType(DNS, query, 30_053),
  sourceRanges,
  ...affinity,
  withoutNodePorts,
  replacedPod("another", "far", 2),
  replacedPod("the same", "near", 1),
  ...POLICIES.map(rollingUpdate),
  ...local,
];
