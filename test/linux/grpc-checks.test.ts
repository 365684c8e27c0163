/** Health checks of gRPC through the host's eBPF programs, against a real gRPC server at each kind of backend. */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { type sendUnaryData, Server, ServerCredentials, type ServerOptions, type ServerUnaryCall } from "@grpc/grpc-js";
import { HealthImplementation, service as healthService } from "grpc-health-check";
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { PoolId } from "../../lib/core/brands.js";
import type { HealthCheckItem } from "../../lib/dataplane/host-items.js";
import { CERTIFICATE, KEY, healthCheckItem } from "../agent/health/check-kit.js";
import { silentLog } from "../kit/silent-log.js";
import { eventually, until } from "../kit/until.js";
import { BareAgent } from "./bare-agent.js";
import { CONFIG, dipIdOf, DIPS, FAMILIES, HostSite, items, type Place, PLACES } from "./host-site.js";
import { isRoot, needsRoot } from "./namespace.js";

type Protocol = "grpc" | "grpcs";
const PORTS = { grpc: 50_051, grpcs: 50_052 };
const PROTOCOLS = ["grpc", "grpcs"] as const;
const NO_SERVICE = "gRPC: the call fails; the server may lack this service or the health protocol";

describe.skipIf(!isRoot)(`a health check of gRPC (${needsRoot})`, () => {
  let site: HostSite;
  let agent: BareAgent;

  async function serve(place: Place, protocol: Protocol, add: (server: Server) => void, options?: ServerOptions) {
    const server = new Server(options);
    add(server);
    const pair = { private_key: Buffer.from(KEY), cert_chain: Buffer.from(CERTIFICATE) };
    const credentials =
      protocol === "grpc" ? ServerCredentials.createInsecure() : ServerCredentials.createSsl(null, [pair]);
    // gRPC binds some turns later, so the test's own listener accepts the connections.
    const injector = server.createConnectionInjector(credentials);
    const listener = createServer((socket) => injector.injectConnection(socket));
    await (
      await site.networkOf(place).open(() => ({ ready: once(listener.listen(PORTS[protocol]), "listening") }))
    ).ready;
    onTestFinished(() => {
      listener.close();
      server.forceShutdown();
    });
    return listener;
  }

  /** Starts an agent with one check for each of `fields`, in both families, at each of the places. */
  async function check(places: readonly Place[], fields: readonly Partial<HealthCheckItem>[]): Promise<void> {
    const dipIds = places.flatMap(({ dips }) => FAMILIES.map((family) => dipIdOf(dips[family])));
    const times = { intervalSeconds: 1, timeoutSeconds: 170, healthyThreshold: 1, unhealthyThreshold: 1 };
    const checks = dipIds.flatMap((dipId) =>
      fields.map((one, at) => healthCheckItem({ ...times, dipId, poolId: (at + 1) as PoolId, ...one })),
    );
    agent = await BareAgent.start({ config: CONFIG, dips: DIPS, items: [...items(), ...checks], log: silentLog });
  }

  /** Waits until all backends have these states, in the order of the checks' fields: "up", or a reason. */
  async function expectStates(states: readonly unknown[]): Promise<void> {
    await eventually(() => {
      const found = agent.health.states().map(({ healthy, reason }) => (healthy ? "up" : reason));
      expect(found).toEqual(
        Array.from({ length: agent.health.counters.checkedMembers }, (_, at) => states[at % states.length]),
      );
    });
  }

  const both = (fields: Partial<HealthCheckItem> = {}): Partial<HealthCheckItem>[] =>
    PROTOCOLS.map((protocol) => ({ protocol, port: PORTS[protocol], ...fields }));

  beforeAll(() => {
    site = new HostSite();
  });
  afterEach(async () => {
    agent.apply(items());
    await until("the agent to have no check under way", () => agent.health.dueMs === Infinity);
    const sockets = () => execFileSync("ss", ["-Htn", "state", "connected"], { encoding: "utf8" });
    for (const place of PLACES) await eventually(() => expect(site.networkOf(place).run(sockets)).toBe(""));
    agent.kill();
    removeFromInterfaces();
  });
  afterAll(() => site.close());

  it("follows the status of the server and of each service, until the server ends", async () => {
    const health = new HealthImplementation({ "": "SERVING", cart: "NOT_SERVING" });
    const listeners = [];
    for (const place of PLACES)
      for (const protocol of PROTOCOLS) listeners.push(await serve(place, protocol, (to) => health.addToServer(to)));
    await check(PLACES, [...both(), ...both({ service: "cart" }), ...both({ service: "shop" })]);
    const twice = (...states: readonly string[]) => states.flatMap((state) => [state, state]);
    await expectStates(twice("up", "gRPC: NOT_SERVING", NO_SERVICE));
    health.setStatus("", "NOT_SERVING");
    health.setStatus("cart", "SERVING");
    health.setStatus("shop", "UNKNOWN");
    await expectStates(twice("gRPC: NOT_SERVING", "up", "gRPC: UNKNOWN"));
    for (const listener of listeners) listener.close();
    await expectStates(["connection refused"]);
  });

  const CONTAINER = PLACES[0]!;

  it("fails at a server without the health protocol, and with the wrong use of TLS", async () => {
    for (const protocol of PROTOCOLS) await serve(CONTAINER, protocol, () => undefined);
    await check(
      [CONTAINER],
      [...both(), { protocol: "grpcs", port: PORTS.grpc }, { protocol: "grpc", port: PORTS.grpcs }],
    );
    const wrong = expect.stringMatching(/^(TLS: |closed without an answer|the answer is not HTTP\/2)/) as unknown;
    await expectStates([NO_SERVICE, NO_SERVICE, wrong, wrong]);
  });

  it("times out at a server that never answers, which then sees the call cancelled", async () => {
    let open = 0;
    const hang = (call: ServerUnaryCall<unknown, unknown>): void => {
      open++;
      call.once("cancelled", () => open--);
    };
    for (const protocol of PROTOCOLS)
      await serve(CONTAINER, protocol, (server) => server.addService(healthService, { check: hang }));
    await check([CONTAINER], both({ timeoutSeconds: 1 }));
    await until(() => open > 0);
    await expectStates(["timed out: connected, but no answer"]);
    agent.apply(items());
    await until(() => open === 0);
  });

  it("passes at a server that announces the end of the connection before its answer", async () => {
    const late = (_call: unknown, answer: sendUnaryData<unknown>): void =>
      void setTimeout(() => answer(null, { status: "SERVING" }), 300);
    const options = { "grpc.max_connection_age_ms": 100 };
    for (const protocol of PROTOCOLS)
      await serve(CONTAINER, protocol, (server) => server.addService(healthService, { check: late }), options);
    await check([CONTAINER], both());
    await expectStates(["up"]);
  });
});
