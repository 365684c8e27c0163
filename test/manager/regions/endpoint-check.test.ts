/** Checks of regional endpoints: which addresses they may reach, and how they judge answers. */
import { expect, test } from "vitest";
import { checkEndpoint } from "../../../manager/regions/endpoint-check.js";
import type { EndpointCheck } from "../../../lib/objects/global-endpoint.js";
import { answering, type FakeService } from "../../kit/fake-services.js";
import { testSeed, VirtualWorld } from "../../kit/virtual-world.js";

const HTTP: EndpointCheck = {
  protocol: "http",
  address: "",
  port: 80,
  path: "/health",
  host: "",
  expectedStatus: ["200-299"],
};

interface Row {
  readonly title: string;
  readonly address?: string;
  readonly check?: Partial<EndpointCheck>;
  readonly service?: FakeService;
  readonly allowed?: readonly string[];
  readonly failure: string | null;
  /** Whether a connection is opened. */
  readonly connects?: boolean;
}

const redirect: FakeService = () => "HTTP/1.1 302 Found\r\nLocation: http://169.254.169.254/\r\n\r\n";

const rows: readonly Row[] = [
  { title: "a good answer passes", failure: null },
  { title: "TCP passes with the connection", check: { protocol: "tcp" }, service: () => null, failure: null },
  { title: "an unexpected status fails", service: answering(503), failure: "status 503" },
  {
    title: "other statuses can be expected",
    service: answering(401),
    check: { expectedStatus: ["401"] },
    failure: null,
  },
  { title: "a redirect is an answer and never followed", service: redirect, failure: "status 302" },
  { title: "a closed port fails", service: "refused", failure: "connection refused" },
  { title: "a silent service fails in time", service: () => null, failure: "timed out: connected, but no answer" },
  { title: "a name is resolved", address: "app.example.com", failure: null },
  { title: "a name without an address fails", address: "none.example.com", failure: "none.example.com has no address" },
  {
    title: "a loopback address is refused",
    check: { address: "127.0.0.1" },
    failure: "refused: 127.0.0.1 is a loopback address",
    connects: false,
  },
  {
    title: "a link-local address is refused",
    check: { address: "169.254.169.254" },
    failure: "refused: 169.254.169.254 is a link-local address",
    connects: false,
  },
  {
    title: "a name that also resolves to a link-local address is refused",
    address: "trap.example.com",
    failure: "refused: trap.example.com resolves to fe80::1, which is a link-local address",
    connects: false,
  },
  {
    title: "the settings may allow a prefix",
    check: { address: "127.0.0.1" },
    allowed: ["127.0.0.0/8"],
    failure: null,
  },
];

test.each(rows)(
  "$title",
  async ({ address = "192.0.2.10", check, service, allowed = [], failure, connects = true }) => {
    const world = new VirtualWorld({ seed: testSeed(1) });
    const { services } = world;
    services.names.set("app.example.com", ["192.0.2.10"]);
    services.names.set("trap.example.com", ["192.0.2.10", "fe80::1"]);
    for (const target of ["192.0.2.10:80", "127.0.0.1:80", "169.254.169.254:80", "fe80::1:80"])
      services.at.set(target, service ?? answering(200));
    const options = { env: world.env("manager-1"), allowedPrefixes: allowed };
    const startMs = world.clock.nowMs;
    const result = await world.run(checkEndpoint(options, { ...HTTP, ...check }, address, 5_000), 6_000);
    expect(result.failure).toBe(failure);
    expect(world.clock.nowMs - startMs).toBeLessThanOrEqual(5_000);
    if (!connects || failure?.endsWith("no address") === true) expect(services.opened).toEqual([]);
    else expect(services.opened).toHaveLength(1);
  },
);

test("a name is up if one of its addresses takes the connection, as for other clients", async () => {
  const world = new VirtualWorld({ seed: testSeed(2) });
  const { services } = world;
  services.names.set("app.example.com", ["192.0.2.10", "2001:db8::10", "192.0.2.11"]);
  services.at.set("192.0.2.10:80", "refused");
  services.at.set("2001:db8::10:80", answering(200));
  const options = { env: world.env("manager-1"), allowedPrefixes: [] };
  const check = (): Promise<string | null> =>
    world.run(checkEndpoint(options, HTTP, "app.example.com", 5_000), 6_000).then(({ failure }) => failure);
  expect(await check()).toBeNull();
  expect(services.opened).toEqual(["192.0.2.10:80", "2001:db8::10:80"]);
  services.at.set("2001:db8::10:80", answering(503));
  expect(await check(), "an answer counts").toBe("status 503");
});
