/**
 * Records what the newest release stores on a server, for stored-server.test.ts. The release founds a site, gets
 * objects of every kind, a second CA and some connections, and is frozen as by a crash. The archive has the folders of
 * web1, and in `said/` what the release itself reports about them. Before a release, add what its feature level stores.
 */
import { copyFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { NEWEST_RELEASE } from "../../released/releases.js";
import { DEADLINE_SECONDS, Program } from "../site/commands.js";
import { WEB1, WEB2 } from "./lan.js";
import { install, releasedPackage } from "./packages.js";
import { VIP } from "./readme.js";
import { buildSite, given, leaves } from "./sites.js";

const OPEN_CONNECTIONS = 16;
/** The least `snapshotEveryEntries`. More changes than this give the folder a snapshot, and a log after it. */
const SNAPSHOT_ENTRIES = 100;

const objects = (kinds: readonly (readonly [kind: string, name: string, spec: string])[]): string =>
  kinds
    .map(([kind, name, spec]) => `{apiVersion: ananta/v1, kind: ${kind}, metadata: {name: ${name}}, spec: ${spec}}`)
    .join("\n---\n");
const allow = (direction: string): string =>
  `{direction: ${direction}, priority: 100, action: allow, protocol: all, peer: 0.0.0.0/0}`;
const outbound = (prefix: string): string => `outbound: {pools: [web], maxPorts: 64, destinations: [${prefix}]}`;
const members = (more = ""): string => `members: [{dip: ${WEB1.address}${more}}, {dip: ${WEB2.address}}]`;

const OBJECTS = objects([
  ["Tenant", "shop", "{weight: 2}"],
  ["SecurityGroup", "open", `{rules: [${allow("in")}, ${allow("out")}]}`],
  [
    "Vip",
    "full",
    `{securityGroups: [open], rules: [{name: dns, protocol: tcp_udp, port: 53, pool: web}],
      inboundNat: [{name: ssh, protocol: tcp, ports: 2200-2299, pool: web, backendPort: 22}],
      ${outbound("192.0.2.0/24")}}`,
  ],
  ["Vip", "gone", `{${outbound("198.51.100.0/24")}}`],
  ["GlobalEndpoint", "shop", `{dnsName: shop.example.com, endpoints: [{name: here, address: ${VIP}}]}`],
  ["MirrorSession", "watch", `{dip: ${WEB1.address}, target: ${WEB2.address}, until: "$END"}`],
  [
    "BackendPool",
    "primary",
    `{${members()}, singleActive: available, probe: {protocol: http, port: 80, path: /, expectText: web}}`,
  ],
  [
    "BackendPool",
    "balanced",
    `{${members(", maxConnections: 200")}, balance: leastConnections, slowStartSeconds: 30, redispatch: false}`,
  ],
  [
    "Vip",
    "ranges",
    `{ping: false, closedPorts: reject, rules: [{name: db, protocol: tcp, port: 5432, pool: primary},
      {name: data, protocol: tcp, port: 30000, endPort: 30100, pool: balanced}]}`,
  ],
  [
    "AddressPool",
    "ingress",
    `{addresses: [203.0.113.200-203.0.113.203], automatic: false, tenants: [shop],
      announce: {mode: bgp, communities: ["65000:100"]}, kubernetes: {namespaces: [ingress]}}`,
  ],
]);

const CHANGES = `
  sed -i '1a "snapshotEveryEntries": ${SNAPSHOT_ENTRIES},' /etc/ananta/manager.json
  systemctl restart ananta-manager
  END=$(date -u -d '1 hour' +%FT%TZ)
  ananta apply --timeout ${DEADLINE_SECONDS}s -f - <<EOF
${OBJECTS}
EOF
  cd /var/lib/ananta/server
  for weight in $(seq ${SNAPSHOT_ENTRIES}); do
    curl -sS --fail-with-body --cacert ca.crt --cert operator.crt --key node.key -X PUT --json \\
      '{"apiVersion": "ananta/v1", "kind": "Tenant", "metadata": {"name": "shop"}, "spec": {"weight": '$weight'}}' \\
      https://${WEB1.address}:7400/v1/tenants/shop
  done
  ananta pool switch primary --timeout ${DEADLINE_SECONDS}s
  ananta ca rotate --wait ${DEADLINE_SECONDS}s
  ananta credential create viewer/anna --out - >/dev/null
  ananta token create --uses 1
  ananta token create --roles host --tenant shop
  ananta delete vip gone`;

/** Agent and MUX write their folders within seconds of a change. */
const ARCHIVE = `
  sleep 6
  mkdir said
  ananta get vips,pools,tenants,securitygroups,globalendpoints,mirrorsessions,addresspools -o json >said/objects.json
  for what in server token credential snat; do ananta $what list -o json >said/$what.json; done
  ananta history --limit 1000 -o json >said/history.json
  ananta flow list --dip ${WEB1.address} -o json >said/flows.json
  systemctl kill --signal STOP ananta-mux ananta-agent
  systemctl stop ananta-manager
  date +%s000 >said/wall-ms
  cp -r --parents /etc/ananta /var/lib/ananta /etc/systemd/system/ananta-* .
  ananta cluster snapshot save --config /etc/ananta/manager.json said/snapshot
  tar --exclude LOCK --exclude 'LOG*' --sort name -czf stored.tar.gz etc var said`;

/** Returns the path of the archive. */
export async function recordRelease(): Promise<string> {
  await given("bare");
  leaves(null);
  const file = releasedPackage(NEWEST_RELEASE);
  await Promise.all([WEB1, WEB2].map((system) => install(system, file)));
  await buildSite([WEB1, WEB2]);
  await WEB1.run(CHANGES);
  const request = String.raw`printf 'GET / HTTP/1.1\r\nHost: web\r\n\r\n' >&$socket; read -u $socket`;
  const client = new Program("client", "bash");
  client.write(
    `for n in $(seq ${OPEN_CONNECTIONS}); do exec {socket}<>/dev/tcp/${VIP}/80; ${request}; done; echo open\n`,
  );
  await until("the connections", () => client.output.includes("open"));
  await WEB1.run(ARCHIVE);
  await client.stop("SIGKILL");
  const path = `test/released/stored/${NEWEST_RELEASE.version}.tar.gz`;
  copyFileSync(WEB1.pathOf("stored.tar.gz"), path);
  return path;
}
