/** Section "Through the API" of docs/reference/messages.md: requests that the API refuses, from any client. */
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { KIND_WORDS } from "../../../lib/objects/kinds.js";
import { dnsConfigOf, dnsSettings } from "../../../manager/dns/settings.js";
import { Watches } from "../../../manager/api/watch.js";
import { wireApplyObject } from "../../../lib/documents/wire.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { ananta } from "../../../proto/gen/wire.js";
import { SETTINGS } from "../dns/questions.js";
import { CALL, edge, FakeStream, origins } from "../edge.js";
import { apiOf } from "../edge-api.js";
import { pool, vip } from "../state/fixture.js";
import { provokeAll } from "./document.js";
import { decoded } from "../../kit/decoded.js";

type Scene = ReturnType<typeof scene>;

function scene() {
  const made = edge();
  const { operator, snat, cluster } = apiOf(made);
  return { ...made, service: operator, snat, members: cluster, next: origins("desk") };
}

const FLOW = {
  protocol: 6,
  source: "198.51.100.10",
  sourcePort: 40_000,
  destination: "203.0.113.10",
  destinationPort: 80,
};

/** A host with a DIP that owns ports 1024 to 1087 of a VIP, and its requests. */
function owner({ site }: Scene): { readonly host: string; readonly incarnation: number; readonly dip: string } {
  site.join("mux-1", "192.0.2.1");
  site.register("host-1", ["10.0.0.1"]);
  site.configure(pool("web", ["10.0.0.1"]), vip("web", "198.51.100.1", { outbound: ["web"] }));
  site.allocate("10.0.0.1", 64);
  return { host: "host-1", incarnation: 1, dip: "10.0.0.1" };
}
const block = (range: number, count = 1) => ({ vip: "198.51.100.1", protocol: 6, range, count });

const web = wireApplyObject(vip("web", "198.51.100.1"));

/** Applies a mirror session in the year 2026. */
function mirroring({ replica, next, ...made }: Scene, until: string): Promise<unknown> {
  // oxlint-disable-next-line no-restricted-globals -- a constant
  const clock = { ...replica.env.clock, wallMs: () => Date.parse("2026-05-01T12:00:00Z") };
  const object = { metadata: { name: "watch" }, mirrorSession: { dip: "10.0.0.1", target: "10.0.0.2", until } };
  const service = apiOf({ ...made, replica: { ...replica, env: { ...replica.env, clock } } }).operator;
  return service.apply({ origin: next(), objects: [object] }, CALL);
}

/** Rolls back a Vip whose label has had each of the values. */
function rollingBack({ service, site, next }: Scene, values: readonly string[], toGeneration: number) {
  for (let level = 2; level <= LEVEL_OF.generations; level++) site.apply({ kind: "raise-level", level });
  for (const value of ["a", ...values]) site.applyObjects({ ...vip("web", "198.51.100.1"), labels: { value } });
  return service.rollback({ origin: next(), ref: { kind: "Vip", name: "web" }, toGeneration }, CALL);
}

/** 9 VIPs with 1,500 rules each. */
const manyRules = (): ReturnType<typeof wireApplyObject>[] =>
  Array.from({ length: 9 }, (_, position) => {
    const rules = Array.from({ length: 1_500 }, (_rule, number) => `tcp/${1_024 + number} -> web`);
    return wireApplyObject(vip(`v${position}`, `198.51.100.${position + 1}`, { rules }));
  });

const provocations: Readonly<Record<string, (scene: Scene) => unknown>> = {
  "feature_level: this build supports levels 1 to 10, not 11": ({ members }) =>
    members.raiseFeatureLevel({ featureLevel: 11 }, CALL),
  "dip: name the address of a member, as in 10.1.0.4": ({ service, next }) =>
    service.switchPool({ origin: next(), name: "web", dip: "db1" }, CALL),
  "objects: 1001 given; use 1 to 1000": ({ service, next }) =>
    service.apply({ origin: next(), objects: Array.from({ length: 1_001 }, () => web) }, CALL),
  "one request stores at most 2 MB, and this one has 2.4 MB; make several requests": ({ service, next }) =>
    service.apply({ origin: next(), dryRun: true, objects: manyRules() }, CALL),
  "objects[0] spec.address: 198.51.100.1 is in none of the prefixes that this site announces, 203.0.113.0/24; use an address of these, or add one to vipPrefixes of the Managers":
    ({ replica, next, ...made }) => {
      const config = { ...replica.config, vipPrefixes: ["203.0.113.0/24"] };
      return apiOf({ ...made, replica: { ...replica, config } }).operator.apply(
        { origin: next(), objects: [web] },
        CALL,
      );
    },
  "objects[0] spec.address: missing; to leave it out needs feature level 8, and the cluster is at level 1; raise it with: ananta cluster upgrade":
    ({ service, next }) => service.apply({ origin: next(), objects: [{ metadata: { name: "web" }, vip: {} }] }, CALL),
  "objects[0] spec.members: 2 members exceed maxMembers 1, which needs feature level 8, and the cluster is at level 1; raise it with: ananta cluster upgrade":
    ({ service }) =>
      service.apply({ objects: [wireApplyObject(pool("web", ["10.0.0.1", "10.0.0.2"], { maxMembers: 1 }))] }, CALL),
  "objects[0] spec.maxMembers: more than 655 needs feature level 8, and the cluster is at level 1; raise it with: ananta cluster upgrade":
    ({ service }) => service.apply({ objects: [wireApplyObject(pool("web", [], { maxMembers: 656 }))] }, CALL),
  "objects[0] spec.until: 2020-01-01T00:00:00Z is over; use a time within the next 7 days": (scene) =>
    mirroring(scene, "2020-01-01T00:00:00Z"),
  "objects[0] spec.until: 2099-01-01T00:00:00Z is more than 7 days ahead; use a time within the next 7 days": (scene) =>
    mirroring(scene, "2099-01-01T00:00:00Z"),
  'objects[1]: Vip "web" is given twice; it is objects[0] already': ({ service, next }) =>
    service.apply({ origin: next(), objects: [web, web] }, CALL),
  [`ref.kind: "Pool" is not a kind; use ${KIND_WORDS}`]: ({ service }) =>
    service.get({ ref: { kind: "Pool", name: "web" } }, CALL),
  "objects[0] spec: more than 20000 items in lists; divide the object": ({ service }) =>
    service.apply({ objects: [{ backendPool: { members: Array.from({ length: 20_001 }, () => ({})) } }] }, CALL),
  "ref.name: missing": ({ service }) => service.get({ ref: { kind: "Vip" } }, CALL),
  'Vip "nope" does not exist in tenant "default"': ({ service }) =>
    service.get({ ref: { kind: "Vip", name: "nope" }, stale: true }, CALL),
  "VIP default/web is at generation 1, and no earlier one is kept": (scene) => rollingBack(scene, [], 0),
  "generation 7 of VIP default/web is not kept; use 1 to 2": (scene) => rollingBack(scene, ["b"], 7),
  "a rollback: needs feature level 8, and the cluster is at level 1; raise it with: ananta cluster upgrade": ({
    service,
    site,
  }) => {
    site.applyObjects(vip("web", "198.51.100.1"));
    return service.getGeneration({ ref: { kind: "Vip", name: "web" } }, CALL);
  },
  "reason: 0 characters; say why, in 1 to 256": ({ service, next }) =>
    service.fenceHost({ origin: next(), host: "host-1", reason: " " }, CALL),
  "for_seconds: 10 is out of bounds; use 30 to 86400": ({ service, next }) =>
    service.withdrawVip({ origin: next(), name: "web", reason: "test", forSeconds: 10 }, CALL),
  // A client that starts numbering again in its old session would get the answer of another request. The new one is
  // refused.
  "origin: it belongs to an earlier request of another kind; count the sequence up for each request": async ({
    service,
    next,
    site,
  }) => {
    site.register("host-1", ["10.0.0.1"]);
    const origin = next();
    await service.apply({ origin, objects: [web] }, CALL);
    await service.fenceHost({ origin, host: "host-1", reason: "gone" }, CALL);
  },
  "not executed: the session has ended: 10 minutes passed without use, or the cluster was restored from a snapshot; whether it was executed before is unknown":
    async ({ service, next, site }) => {
      await service.apply({ origin: next(), objects: [web] }, CALL);
      site.ok("epoch-begun", { kind: "begin-epoch", clusterEpoch: 2 });
      await service.apply({ origin: next(), objects: [web] }, CALL);
    },
  'page: "x" is none; use next_page of the answer before': ({ service }) =>
    service.list({ kind: "Vip", page: "x", stale: true }, CALL),
  'selector: "app!" is not a requirement; write app=web, app!=web, app, !app, "app in (web,api)" or "app notin (web,api)"':
    ({ service }) => service.list({ kind: "Vip", selector: "app!", stale: true }, CALL),
  "selector: 2000 characters; use at most 1024": ({ service }) =>
    service.list({ kind: "Vip", selector: "a".repeat(2_000), stale: true }, CALL),
  'origin.session: "mine" is not 32 hex digits; choose 128 random bits once per client': ({ service }) =>
    service.apply({ origin: { session: "mine", sequence: 1 }, objects: [web] }, CALL),
  "origin.sequence: 0 is not a count from 1": ({ service, next }) =>
    service.apply({ origin: { ...next(), sequence: 0 }, objects: [web] }, CALL),
  'host: "Host 1" is not a name; use 1 to 63 of a-z, 0-9 and "-"': ({ snat, next }) =>
    snat.register({ origin: next(), host: "Host 1" }, CALL),
  'boot_id: "x" is not 32 hex digits; choose 128 random bits per start': ({ snat, next }) =>
    snat.register({ origin: next(), host: "host-1", bootId: "x" }, CALL),
  'host "host-9" is not registered; call Register first': ({ snat, next }) =>
    snat.allocate({ origin: next(), host: "host-9", dip: "10.0.0.1", protocol: 6, ports: 8 }, CALL),
  '10.0.0.9 (tenant "default") is not a DIP of host "host-1"': (scene) =>
    scene.snat.allocate({ origin: scene.next(), ...owner(scene), dip: "10.0.0.9", protocol: 6, ports: 8 }, CALL),
  'no host has the DIP 10.0.0.9 of tenant "default"': ({ snat }) => snat.list({ dip: "10.0.0.9", stale: true }, CALL),
  "protocol: 1 is not supported; use 6 (TCP) or 17 (UDP)": (scene) =>
    scene.snat.allocate({ origin: scene.next(), ...owner(scene), protocol: 1 as never, ports: 8 }, CALL),
  "ports: 0 is not a number of ports; use 1 to 64512": (scene) =>
    scene.snat.allocate({ origin: scene.next(), ...owner(scene), protocol: 6 }, CALL),
  "blocks: none given; name the ranges to release": (scene) =>
    scene.snat.release({ origin: scene.next(), ...owner(scene), blocks: [] }, CALL),
  "blocks: 1025 in one message; at most 1024": (scene) => {
    const blocks = Array.from({ length: 1_025 }, () => block(128));
    return scene.snat.release({ origin: scene.next(), ...owner(scene), blocks }, CALL);
  },
  "blocks[0]: ranges 5..5 are not within 128..8191": (scene) =>
    scene.snat.release({ origin: scene.next(), ...owner(scene), blocks: [block(5)] }, CALL),
  "DIP default/10.0.0.1 does not own all of 198.51.100.1:4000-4007/tcp": (scene) =>
    scene.snat.release({ origin: scene.next(), ...owner(scene), blocks: [block(500)] }, CALL),
  "a range is named twice in one release": (scene) =>
    scene.snat.release({ origin: scene.next(), ...owner(scene), blocks: [block(128), block(128)] }, CALL),
  "port: 80 is not a SNAT port; those are 1024 to 65535": ({ snat }) =>
    snat.who({ vip: "198.51.100.1", port: 80 }, CALL),
  "horizon_seconds: 5 is not in 60 to 31536000": ({ snat }) => snat.forecast({ horizonSeconds: 5 }, CALL),
  "node_id: 0 is not a node id, 1 to 65535": ({ members }) => members.addReplica({}, CALL),
  'raft_address: "here" is not of the form host:port': ({ members }) =>
    members.addReplica({ nodeId: 6, raftAddress: "here" }, CALL),
  "raft_address and api_address are both db:7000": ({ members }) =>
    members.addReplica({ nodeId: 6, raftAddress: "db:7000", apiAddress: "db:7000" }, CALL),
  "replacing: node 2 cannot replace itself": ({ members }) => members.promoteReplica({ nodeId: 2, replacing: 2 }, CALL),
  'flow.source: "here" is not an IP address': ({ service }) =>
    service.explainFlow({ flow: { ...FLOW, source: "here" } }),
  "flow: 2001:db8::1 and 203.0.113.10 are of two address families": ({ service }) =>
    service.explainFlow({ flow: { ...FLOW, source: "2001:db8::1" } }),
  "until_ms: the period ends before it begins": ({ service }) => service.findFlows({ fromMs: 2, untilMs: 1 }),
  "limit: 5000 flows; use at most 1000": ({ service }) => service.findFlows({ limit: 5_000 }),
  "name a DIP or a VIP: without either, all flows of the site would end": ({ service }) => service.resetFlows({}, CALL),
  'dip: "10.1" is not an IP address': ({ service }) => service.resetFlows({ dip: "10.1" }, CALL),
  "DIP default/10.0.0.9 is not known": ({ service }) => service.resetFlows({ dip: "10.0.0.9" }, CALL),
  'vip: "web" is not an IP address': ({ service }) => service.resetFlows({ vip: "web" }, CALL),
  "no Vip has the address 203.0.113.99": ({ service }) => service.resetFlows({ vip: "203.0.113.99" }, CALL),
  "this Manager has no DNS server: its setting dns is missing": ({ service }) => service.dnsZone({}, CALL),
  'zone: "example.org" is none of this site; it has west.example.com and global.example.com': (made) => {
    const dns = { config: dnsConfigOf(dnsSettings.parse(SETTINGS)), sources: [] };
    return apiOf(made, { dns }).operator.dnsZone({ zone: "example.org" }, CALL);
  },
  "changes up to index 7 are no longer held; list again and watch from that index": ({ replica, site }) => {
    while (site.machine.appliedIndex < 7) site.applyObjects(pool(`p${site.machine.appliedIndex}`, []));
    const stream = new FakeStream<ananta.v1.WatchEvent.$Properties, never>();
    new Watches(replica).open(decoded(ananta.v1.WatchRequest, { kind: "Vip", fromIndex: 3 }), stream);
    throw stream.ended ?? new Error("the watch goes on");
  },
  "index 900 is beyond the log, which ends at 1; list again and watch from that index": async ({ replica, time }) => {
    const stream = new FakeStream<ananta.v1.WatchEvent.$Properties, never>();
    new Watches(replica).open(decoded(ananta.v1.WatchRequest, { kind: "Vip", fromIndex: 900 }), stream);
    await time.advance(1);
    throw stream.ended ?? new Error("the watch goes on");
  },
  "VIP default/web: host host-1 would have 131655 endpoints, one for each rule and machine; a host takes at most 131072":
    ({ service, site, next }) => {
      const backends = Array.from({ length: 655 }, (_, at) => `10.0.${at >> 8}.${at & 255}`);
      site.register("host-1", backends);
      const rules = Array.from({ length: 201 }, (_, at) => `tcp/${1 + at} -> web`);
      const objects = [pool("web", backends, { maxMembers: 655 }), vip("web", "198.51.100.1", { rules })];
      return service.apply({ origin: next(), objects: objects.map(wireApplyObject), dryRun: true }, CALL);
    },
};

provokeAll("Through the API", provocations, async (provoke) => {
  try {
    await provoke(scene());
    return [];
  } catch (caught) {
    return [AnantaError.from(caught).message];
  }
});
