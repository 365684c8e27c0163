/** The manifests that an operator would apply: one VIP for all backends, and one for each backend. */
import { writeFileSync } from "node:fs";
import { ananta } from "./ananta.js";
import { inFolder, BACKENDS, VIP, vipOf, type Addresses, type Backend } from "./plan.js";

/** Prefixes within which backends communicate without translation: containers and virtual machines, host3 and host5. */
const ADDRESS_SPACES = [
  "10.1.0.0/16",
  "fd00:1::/32",
  "10.20.13.0/30",
  "fd00:20::13:0/112",
  "10.20.15.0/30",
  "fd00:20::15:0/112",
];

export const TENANT = `
apiVersion: ananta/v1
kind: Tenant
metadata: { name: default }
spec: { addressSpaces: ${JSON.stringify(ADDRESS_SPACES)} }
`;

/** The address of a member, or its fields. */
type Member = string | { readonly dip: string; readonly maxConnections: number };

/** `probe` and `more` are fields of the manifest. */
export const pool = (
  name: string,
  members: readonly Member[],
  options: { readonly probe?: string; readonly more?: string; readonly tenant?: string } = {},
): string => `
apiVersion: ananta/v1
kind: BackendPool
metadata: { name: ${name}, tenant: ${options.tenant ?? "default"} }
spec:
  members: ${JSON.stringify(members.map((member) => (typeof member === "string" ? { dip: member } : member)))}
  probe: { ${options.probe ?? "protocol: tcp, port: 8080, intervalSeconds: 2, timeoutSeconds: 2"} }
${options.more ?? ""}`;

export const vipOnly = (name: string, address: string, rule: string, more = "", tenant = "default"): string => `
apiVersion: ananta/v1
kind: Vip
metadata: { name: ${name}, tenant: ${tenant} }
spec:
  address: "${address}"
  rules:
    - ${rule}
${more}`;

/** Returns a VIP for all services of the backends. */
export const vip = (name: string, address: string, poolName: string, more = ""): string =>
  vipOnly(
    name,
    address,
    `{ name: http, protocol: tcp, port: 80, pool: ${poolName}, backendPort: 8080 }
    - { name: text, protocol: tcp_udp, port: 7000, pool: ${poolName}, backendPort: 7777 }
    - { name: dns, protocol: tcp_udp, port: 53, pool: ${poolName}, backendPort: 5353 }
    - { name: iperf, protocol: tcp_udp, port: 5201, pool: ${poolName}, distribution: clientIp }`,
    more,
  );

/** Rules are written as "in allow all 192.0.2.0/24": direction, action, protocol and peer. The first match decides. */
export const group = (name: string, rules: readonly string[]): string => `
apiVersion: ananta/v1
kind: SecurityGroup
metadata: { name: ${name} }
spec:
  rules:
${rules
  .map((rule, at) => {
    const [direction = "", action = "", protocol = "", peer = ""] = rule.split(" ");
    return `    - { direction: ${direction}, priority: ${100 + at}, action: ${action}, protocol: ${protocol}, peer: "${peer}" }`;
  })
  .join("\n")}
`;

/** Returns one service: a pool, and a VIP for each family. */
export function service(
  name: string,
  addresses: Addresses,
  backends: readonly Addresses[],
  outbound: boolean,
): readonly string[] {
  const leave = (poolName: string): string => (outbound ? `  outbound: { pools: [${poolName}] }\n` : "");
  return [
    pool(
      name,
      backends.map(({ ipv4 }) => ipv4),
    ),
    pool(
      `${name}-ipv6`,
      backends.map(({ ipv6 }) => ipv6),
    ),
    vip(name, addresses.ipv4, name, leave(name)),
    vip(`${name}-ipv6`, addresses.ipv6, `${name}-ipv6`, leave(`${name}-ipv6`)),
  ];
}

/** Applies manifests and waits until they are in force. */
export async function apply(manifests: readonly string[]): Promise<void> {
  const file = inFolder("apply.yaml");
  writeFileSync(file, manifests.join("---"));
  await ananta(`apply -f ${file}`);
}

/** Returns all objects of the lab. `members` serve the common VIP. */
export const siteObjects = (members: readonly Backend[] = BACKENDS): readonly string[] => [
  TENANT,
  ...service("web", VIP, members, true),
  ...BACKENDS.flatMap((backend) => service(backend.name, vipOf(backend), [backend], false)),
];
