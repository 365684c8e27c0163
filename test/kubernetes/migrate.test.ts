/** `ananta-kubernetes migrate`. Each file in `moves/` has a configuration, and beside it what the command prints. */
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import { migrate, type Dependencies } from "../../kubernetes/migrate/command.js";
import { checkMove } from "../../kubernetes/migrate/check.js";
import { documentsIn, ofKind } from "../../kubernetes/migrate/documents.js";
import type { ChartPools } from "../../kubernetes/pods/chart-pools.js";
import { prepareSite } from "../../kubernetes/pods/site-upkeep.js";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import { muxSettings } from "../../mux/settings.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { Scene } from "./scene.js";

const FOLDER = "test/kubernetes/moves";
const NAMES = readdirSync(FOLDER).flatMap((file) => /^(.*)\.yaml$/.exec(file)?.[1] ?? []);
const textOf = (name: string): string => readFileSync(`${FOLDER}/${name}.yaml`, "utf8");

interface Values {
  readonly defaultClass?: boolean;
  readonly loadBalancerClass?: string;
  readonly addressPools: ChartPools;
  readonly mux?: { readonly routes?: { readonly routers: readonly object[] } };
}

async function run(argv: readonly string[], more: Partial<Dependencies> = {}) {
  let [out, err] = ["", ""];
  const code = await migrate(
    { clock: nodeClock, print: (text) => (out += text), warn: (text) => (err += text), ...more },
    argv,
  );
  return { code, out, err };
}

function runOn(content: string | Uint8Array, ...flags: readonly string[]) {
  const folder = mkdtempSync(join(tmpdir(), "ananta-migrate-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, "in.yaml"), content);
  return run([...flags, "--file", join(folder, "in.yaml")]);
}

describe.each(NAMES)("%s", (name) => {
  test("gives its values and findings, and never a password", async () => {
    const { code, out, err } = await runOn(textOf(name));
    expect(out + err).not.toContain("s3cret");
    await expect(`${out}---\n${err}exit code ${code}\n`).toMatchFileSnapshot(`moves/${name}.txt`);
  });

  test("has values that a site accepts, and there the Services fare as it says", async () => {
    const values = parse((await runOn(textOf(name))).out, { version: "1.1" }) as Values;
    const { defaultClass = false, loadBalancerClass = "ananta", addressPools, mux } = values;
    const routers = mux?.routes?.routers.map((router) => ({ ...router, passwordSecret: undefined }));
    if (mux?.routes) muxSettings.shape.routes.parse(JSON.parse(JSON.stringify({ ...mux.routes, routers })));
    const scene = await Scene.start("moved", ["198.18.0.1"]);
    await scene.run(prepareSite(scene.operator, [], addressPools));
    const documents = documentsIn(textOf(name), name);
    const { assessments } = checkMove(documents);
    for (const { service } of assessments) {
      const raw = ofKind(documents, "Service").find(({ metadata }) => metadata.name === service.name)!;
      const ipFamilies = service.families.map((family) => family.replace("ip", "IP"));
      const { ports } = service;
      await scene.create({ ...raw, spec: { ...(raw["spec"] as object), ports, ipFamilies } } as typeof raw);
    }
    await scene.startController("controller", { defaultClass, loadBalancerClass });
    await scene.site.advance(10_000);
    const served = await scene.addresses();
    for (const { service, lost, problem } of assessments) {
      const addresses = service.ingress.map(({ ip = "" }) => ip);
      const { ingress, conditions } = scene.service(service.name)!;
      expect(
        ingress.map(({ ip }) => ip),
        service.key,
      ).toEqual(addresses);
      expect(
        addresses.filter((ip) => !served.includes(ip)),
        service.key,
      ).toEqual(lost);
      // This site has neither IPv6 nodes, nor the nodes' names, interfaces and routers.
      const { reason, message } = conditions[0]!;
      expect(/InForce|CannotAnnounce|NoNodes/.test(reason), `${service.key}: ${message}`).toBe(problem === null);
    }
    await scene.stop();
  });
});

const LAYER_2 = textOf("metallb-layer2");

test.each([
  ["UTF-16 and Windows' line ends", Buffer.from(`\ufeff${LAYER_2.replaceAll("\n", "\r\n")}`, "utf16le")],
  ["a List in JSON", JSON.stringify({ apiVersion: "v1", kind: "List", items: documentsIn(LAYER_2, "") })],
  ["a patch", `${LAYER_2}---\n{ apiVersion: apps/v1, kind: Deployment, metadata: { name: a }, spec: { replicas: 3 } }`],
  ["empty documents and other kinds", `---\n---\n${LAYER_2}---\n{ apiVersion: x/v1, kind: Service }\n---\n`],
])("reads a file with %s", async (_, content) => {
  expect(await runOn(content)).toEqual(await runOn(LAYER_2));
});

test.each([
  ["", "found no pool of MetalLB"],
  ["a: [b", "is not valid YAML"],
  ["password: *s3cret", "a value that begins with * is not valid YAML"],
  ["just words", "is no resource of Kubernetes"],
  [LAYER_2.replace(/addresses: .*/, "addresses: 7"), "IPAddressPool home: spec: addresses"],
  [LAYER_2.replace("name: home", 'name: "x; rm"'), "metadata.name: is not a name of Kubernetes"],
  [textOf("kube-vip-arp").replace("234/29", "234/99"), 'cidr-development: "192.168.0.234/99" is no prefix'],
  [`${LAYER_2}---\n${textOf("kube-vip-arp")}`, "add --from metallb or --from kube-vip"],
])("refuses wrong input %#, and prints no values", async (content, message) => {
  expect(await runOn(content)).toEqual({ code: 1, out: "", err: expect.stringContaining(message) as string });
});

test.each([
  ["192.168.7.200 - 192.168.7.210", "192.168.7.210-192.168.7.200", "ends before it begins"],
  ["192.168.7.200 - 192.168.7.210", "192.168.7.200-192.168.7.244", "pool home overlaps home"],
  ["kind: L2Advertisement", "kind: Other", "has no advertisement"],
  [
    "loadBalancerIP: 192.168.7.247",
    "loadBalancerIP: 192.168.7.246",
    "films (192.168.7.247): it requests 192.168.7.246 instead",
  ],
  ['ip: "192.168.7.240"', 'ip: "192.168.7.200"', "has 192.168.7.200, too"],
  ["loadBalancerIP: 192.168.7.247", "loadBalancerClass: Not/Ours", "cannot also have the class Not/Ours"],
])("finds out that %s became %s", async (before, after, finding) => {
  expect(await runOn(LAYER_2.replace(before, after))).toMatchObject({
    code: 3,
    err: expect.stringContaining(finding) as string,
  });
});

const apiServerAt = (name: string, value: string): string => {
  const env = Object.entries({ cp_enable: "true", [name]: value }).map(([key, text]) => ({ name: key, value: text }));
  const spec = { containers: [{ image: "ghcr.io/kube-vip/kube-vip:v1", env }] };
  return JSON.stringify({ apiVersion: "v1", kind: "Pod", metadata: { name: "kube-vip-a" }, spec });
};

test.each([
  ["metallb-layer2", "address", "192.168.7.203"],
  ["metallb-layer2", "vip_address", "192.168.7.210"],
  ["kube-vip-arp", "address", "192.168.0.235"],
])("finds the API server's address in a pool of %s, by the variable %s", async (name, variable, address) => {
  const { code, err } = await runOn(`${textOf(name)}\n---\n${apiServerAt(variable, address)}`);
  expect([code, err]).toEqual([3, expect.stringContaining(`has ${address}, the API server's address`)]);
});

test("says that a Service which asks for DHCP needs an address of a pool", async () => {
  const spec = { type: "LoadBalancer", loadBalancerIP: "0.0.0.0", ports: [{ port: 80 }] };
  const status = { loadBalancer: { ingress: [{ ip: "192.168.0.77" }] } };
  const service = JSON.stringify({ apiVersion: "v1", kind: "Service", metadata: { name: "leased" }, spec, status });
  const { err } = await runOn(`${textOf("kube-vip-arp")}\n---\n${service}`);
  expect(err).toContain("default/leased (192.168.0.77): DHCP has no equivalent");
});

test.each([["--wait", "--file", "x"], ["--from", "cilium"], ["--timeout", "soon"], ["extra"]])(
  "%s is a wrong command line",
  async (...argv) => {
    expect(await run(argv)).toMatchObject({ code: 2, out: "" });
  },
);

test.each([
  ["a static pod", [{ kind: "Pod" }], "control-plane"],
  ["the pod of a DaemonSet", [{ kind: "Pod", ownerReferences: [{ kind: "DaemonSet" }] }], "set mux.nodeSelector"],
  ["one DaemonSet", [{ kind: "DaemonSet" }], "rack: r0"],
  ["two DaemonSets", [{ kind: "DaemonSet" }, { kind: "DaemonSet" }], "set mux.nodeSelector"],
])("the MUXes go where %s announces, or it says so", async (_, speakers, text) => {
  const documents = speakers.map(({ kind, ...more }, at) => {
    const pod = { nodeSelector: { rack: `r${at}` }, containers: [{ image: "metallb/speaker:v1" }] };
    const [apiVersion, spec] = kind === "Pod" ? ["v1", pod] : ["apps/v1", { template: { spec: pod } }];
    return JSON.stringify({ apiVersion, kind, metadata: { name: "speaker", ...more }, spec });
  });
  const { out, err } = await runOn([LAYER_2, ...documents].join("\n---\n"));
  expect(out + err).toContain(text);
});

test("a Service in a file without a status shows its class and families by its request", async () => {
  const metadata = { name: "web", annotations: { "metallb.io/loadBalancerIPs": "2001:db8:8::7" } };
  const spec = { type: "LoadBalancer", loadBalancerClass: "metallb", ports: [{ port: 80 }] };
  const [pool] = textOf("metallb-networks").split("---").slice(1);
  const { out, err } = await runOn(
    `${pool}---\n${JSON.stringify({ apiVersion: "v1", kind: "Service", metadata, spec })}`,
  );
  expect([out.split("\n")[0], err.includes("default/web")]).toEqual(["loadBalancerClass: metallb", false]);
});

test("only reads a cluster, and asks only for the kinds that it has", async () => {
  const asked: string[] = [];
  const kubectl = (...words: readonly string[]): Promise<string> => {
    asked.push(words.slice(0, 2).join(" "));
    if (words[1] === "customresourcedefinitions")
      return Promise.resolve("a/ipaddresspools.metallb.io\na/communities.metallb.io");
    return Promise.resolve(words[1]?.startsWith("services") === true ? LAYER_2 : "");
  };
  expect(await run([], { kubectl })).toEqual(await runOn(LAYER_2));
  expect([...new Set(asked)]).toEqual([
    "get customresourcedefinitions",
    "get services,nodes,namespaces,daemonsets,deployments,ipaddresspools.metallb.io,communities.metallb.io",
    "get pods",
    "get configmaps",
  ]);
});

test.each([
  ["InForce", 0, "2 of 2"],
  ["NoEndpoints", 0, "2 of 2"],
  ["AddressNotInPool", 3, "default/late: why\n"],
  ["CannotAnnounce", 3, "1 of 2"],
  ["CannotAnnounce NoBgpSession", 0, "2 of 2"],
  ["Uninstalled NoBgpSession", 3, "1 of 2"],
  ["NoBgpSession", 0, "2 of 2"],
  ["Pending", 3, "1 of 2"],
  ["Uninstalled", 3, "1 of 2"],
])("--wait for a Service that comes to say %s exits with %i", async (reason, code, text) => {
  const world = new VirtualWorld({ seed: testSeed("wait") });
  const { clock } = world.env("person");
  const startMs = clock.nowMs();
  const env = [
    { name: "ANANTA_LOAD_BALANCER_CLASS", value: "a.io/b" },
    { name: "ANANTA_DEFAULT_CLASS", value: "true" },
  ];
  const service = (name: string, said: string, spec: object = {}) => ({
    apiVersion: "v1",
    kind: "Service",
    metadata: { name },
    spec: { type: "LoadBalancer", ...spec },
    status: {
      loadBalancer: { ingress: [{ ip: "10.0.0.1" }] },
      conditions: said
        .split(" ")
        .map((one, at) => ({ type: `a.io.b/${at === 0 ? "Ready" : one}`, reason: one, message: "why" })),
    },
  });
  const kubectl = (_: string, kind: string): Promise<string> => {
    const late = service("late", clock.nowMs() - startMs < 20_000 ? "Pending" : reason);
    const services = [service("web", "InForce"), late, service("other", "", { loadBalancerClass: "x" })];
    const items = kind === "services" ? services : [{ spec: { template: { spec: { containers: [{ env }] } } } }];
    return Promise.resolve(JSON.stringify({ apiVersion: "v1", kind: "List", items }));
  };
  const result = await world.run(run(["--timeout", "30s"], { clock, kubectl }));
  expect(result).toMatchObject({ code, err: expect.stringContaining(text) as string });
  expect(result.err).toContain("default/other is not of Ananta's class");
});
