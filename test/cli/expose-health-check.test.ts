/** The argument of `ananta expose --probe`, and the health check that follows from it. */
import { describe, expect, test } from "vitest";
import { exposedPool, exposedVip, type Exposure } from "../../cli/expose/objects.js";
import { parsePort } from "../../cli/expose/ports.js";
import { parseHealthCheck } from "../../cli/expose/health-check-url.js";
import { poolSpecIn } from "../../cli/objects/written.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { HEALTH_CHECK_PROTOCOL_NAMES } from "../../lib/core/health-check-protocols.js";
import { probe } from "../../lib/objects/health-check.js";
import type { ApplyObject } from "../../lib/objects/kinds.js";

const URLS: Readonly<Record<string, object>> = {
  "https://:6443/readyz": { protocol: "https", port: 6_443, path: "/readyz" },
  "https:/readyz": { protocol: "https", path: "/readyz" },
  "HTTPS:///readyz": { protocol: "https", path: "/readyz" },
  "http://shop.example/a%20b?status=200-299,401&expect=o+k": {
    protocol: "http",
    host: "shop.example",
    path: "/a%20b",
    expectedStatus: ["200-299", "401"],
    expectText: "o+k",
  },
  "http://:8008/replica?lag=1MB&interval=2s&type=x%26y": {
    protocol: "http",
    port: 8_008,
    path: "/replica?lag=1MB&type=x%26y",
    intervalSeconds: 2,
  },
  "http://?path=/health%3Ftimeout=5": { protocol: "http", path: "/health?timeout=5" },
  "/health?timeout=5": { protocol: "http", path: "/health?timeout=5" },
  "tcp://:6379?send=INFO%0D%0A&expect=role:master": {
    protocol: "tcp",
    port: 6_379,
    sendText: "INFO\r\n",
    expectText: "role:master",
  },
  "tcp?timeout=2&rise=3&unhealthyThreshold=4&allPorts=false": {
    protocol: "tcp",
    timeoutSeconds: 2,
    healthyThreshold: 3,
    unhealthyThreshold: 4,
    allPorts: false,
  },
  "tls://?allPorts": { protocol: "tls", allPorts: true },
  "udp://:123?sendHex=1b00&expectHex=1c": { protocol: "udp", port: 123, send: "1b00", expect: "1c" },
  "tcp?send=PING\\r\\n&expect=C:%5Cnew": { protocol: "tcp", sendText: "PING\r\n", expectText: "C:\\new" },
  "command://galera": { protocol: "command", command: "galera" },
  udpport: { protocol: "udpPort" },
  "grpc://:50051/shop.Cart": { protocol: "grpc", port: 50_051, service: "shop.Cart" },
  "grpcs://api.example/": { protocol: "grpcs", host: "api.example" },
  "dns://:53/example.com?type=aaaa": { protocol: "dns", port: 53, query: "example.com", queryType: "AAAA" },
  "mysql://": { protocol: "mysql" },
  "redis://?login=cache&expect=role:master": { protocol: "redis", login: "cache", expectText: "role:master" },
  "command:galera?fall=1": { protocol: "command", command: "galera", unhealthyThreshold: 1 },
};

test.each(Object.entries(URLS))("reads %s", (url, fields) => expect(parseHealthCheck(url).fields).toEqual(fields));

test("the URLs above express every protocol and every field of a health check", () => {
  const healthChecks = Object.keys(URLS).map((url) => parseHealthCheck(url).fields);
  expect(new Set(healthChecks.map(({ protocol }) => protocol))).toEqual(new Set(HEALTH_CHECK_PROTOCOL_NAMES));
  expect(new Set(healthChecks.flatMap(Object.keys))).toEqual(new Set(Object.keys(probe.fields)));
});

test.each([
  ["", '"" is not a health check'],
  ["/a b", 'path: "/a b" is not a path'],
  [":8008/primary", "is not a health check"],
  ["tcp:6379", "is not a health check"],
  ["ldap://:389", '"ldap" is not a protocol of health checks; use tcp, http,'],
  ["http://8008/primary", "a port needs a colon before it, as in http://:8008"],
  ["tcp://6379", "as in tcp://:6379"],
  ["grpc://50051/shop.Cart", "as in grpc://:50051"],
  ["http://:80x/", 'port: "80x" is not a port'],
  ["http://:70000/", "port: 70000 is not a port"],
  ["http://user@shop/", 'host: "user@shop" is not a host name'],
  ["http://:80?port=81", "port is given twice"],
  ["http:///?intervall=1", 'did you mean "interval"?'],
  ["http:///?status=2xx", 'status: "2xx" is not a status'],
  ["http:///?interval=500ms", 'interval: "500ms" is not a time in seconds'],
  ["tcp://:80/healthz", "tcp has no path; it takes port,"],
  ["tcp://db1:5432", "tcp has no host"],
  ["tcp://?status=200", "tcp has no status"],
  ["tcp://?colour=red", '"colour" is not a parameter; it takes port,'],
  ["tcp://?send=100%", 'write "%" as %25'],
  ["tcp://?allPorts=no", "allPorts: "],
  ["udp://?sendHex=1", "pairs of hex digits"],
  ["command:/usr/bin/check", 'command: "usr/bin/check" is not'],
])("refuses %j", (url, message) => expect(() => parseHealthCheck(url)).toThrow(message));

interface Line {
  readonly ports?: string;
  readonly url?: string;
  readonly primary?: Exposure["primary"];
  readonly featureLevel?: number;
}

/** The pool after one command for each line. */
function poolAfter(...lines: readonly Line[]) {
  const ref = { kind: "BackendPool", tenant: "default", name: "web" } as const;
  let [vip, stored]: (ApplyObject | null)[] = [];
  for (const { ports = "80", url, primary = false, featureLevel = FEATURE_LEVEL_MAX } of lines) {
    const exposure: Exposure = {
      affinity: null,
      vip: { ...ref, kind: "Vip" },
      ports: ports.split(",").map(parsePort),
      isOutbound: false,
      fields: {},
      probe: url === undefined ? null : url === "none" ? url : parseHealthCheck(url),
      primary,
      balancing: {},
    };
    vip = exposedVip(exposure, vip ?? null, "web", featureLevel);
    stored = exposedPool(exposure, {
      ref,
      stored: stored ?? null,
      dips: [{ dip: "10.0.0.1" as IpAddress }],
      vip,
      featureLevel,
    });
  }
  return poolSpecIn(stored ?? null)!;
}

describe("the health check of a pool", () => {
  test("watches all ports of a new pool, and one TCP port below level 9", () => {
    expect(poolAfter({ ports: "53/udp" }).probe).toMatchObject({ protocol: "udpPort", port: 0, allPorts: true });
    expect(poolAfter({ ports: "53/udp,54" }).probe).toMatchObject({ protocol: "tcp", port: 54, allPorts: true });
    expect(poolAfter({ ports: "53/udp", featureLevel: 8 }).probe).toBeNull();
    expect(poolAfter({ featureLevel: 8 }).probe).not.toHaveProperty("allPorts");
  });

  test("logs in to MySQL where a port leads there, from level 10 on", () => {
    const healthCheckOf = (ports: string, featureLevel = 10) => poolAfter({ ports, featureLevel }).probe;
    expect(healthCheckOf("3306")).toMatchObject({ protocol: "mysql", port: 0 });
    expect(healthCheckOf("80,13306:3306")).toMatchObject({ protocol: "mysql", port: 3_306, allPorts: true });
    expect([healthCheckOf("3306", 9), healthCheckOf("3306:6033")]).toMatchObject([
      { protocol: "tcp" },
      { protocol: "tcp" },
    ]);
  });

  test("stays as it is unless the command names one", () => {
    expect(poolAfter({ ports: "53/udp", featureLevel: 8 }, { ports: "53/udp" }).probe).toBeNull();
    expect(poolAfter({ featureLevel: 8 }, { ports: "81" }).probe).toEqual(poolAfter({ featureLevel: 8 }).probe);
  });

  test("keeps its times, and its port after a short form, but nothing that has lost its effect", () => {
    const url = "https://shop:8443/ready?status=204&interval=7";
    const fresh = poolAfter({ url: "http://?interval=7" }).probe;
    expect(poolAfter({ url }, { url: "http://" }).probe).toEqual(fresh);
    expect(poolAfter({ url }, { url: "tcp" }).probe).toEqual({ ...fresh, protocol: "tcp", port: 8_443 });
    expect(poolAfter({ url }, { url: "/up" }).probe).toMatchObject({ host: "shop", expectedStatus: ["204"] });
  });

  test("makes room for a timeout or an interval that is named alone", () => {
    const url = "tcp://?timeout=4";
    expect(poolAfter({ url }).probe).toMatchObject({ intervalSeconds: 4, timeoutSeconds: 4 });
    expect(poolAfter({ url }, { url: "tcp://?interval=2" }).probe).toMatchObject({ timeoutSeconds: 2 });
    expect(() => poolAfter({ url: `${url}&interval=2` })).toThrow("4 is longer than intervalSeconds");
  });

  test("decides by one result with --primary, unless the URL says otherwise", () => {
    const quick = { intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1, unhealthyThreshold: 1 };
    const fields = { singleActive: "available", allDown: "reject", tcpOnDown: "reset" };
    expect(poolAfter({ url: "none" }, { primary: true })).toMatchObject({ ...fields, probe: quick });
    expect(poolAfter({ url: "/up" }, { primary: true }).probe).toMatchObject({ ...quick, path: "/up" });
    expect(poolAfter({ primary: true, url: "tcp?fall=3" }).probe).toMatchObject({ ...quick, unhealthyThreshold: 3 });
    expect(poolAfter({ primary: "fenced" }, { primary: true }, {}).singleActive).toBe("fenced");
  });
});
