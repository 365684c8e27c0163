/**
 * `ServiceClient` on simulated endpoints, in a test's in-memory network or the built-in network of `npm start`. Each
 * endpoint sends only to addresses of its own family.
 */
import { familyOf, parseIpAddress } from "../../lib/core/address.js";
import type { Port } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Clock } from "../../lib/runtime/env.js";
import type { ServiceClient, Trial, TrialResult } from "../../lib/runtime/service-client.js";
import type { Endpoint } from "./endpoint.js";

/** Time in ms for which an open connection is watched, as on a real machine. */
const WATCH_MS = 200;

/** Maximum time in ms for an orderly close, after which the connection is reset. */
const CLOSE_MS = 200;

/** `machine` has the simulated client's endpoints, one per address family. */
export function endpointServices(machine: readonly Endpoint[], clock: Clock): ServiceClient {
  const routeTo = (text: string) => {
    const destination = parseIpAddress(text);
    const endpoint = machine.find(({ address }) => destination !== null && familyOf(address) === familyOf(destination));
    return destination === null || endpoint === undefined ? null : { destination, endpoint };
  };
  return {
    addresses: () => machine.map(({ address }) => address),
    openUdp: (address, port) => {
      const route = routeTo(address);
      if (route === null) return Promise.reject(new AnantaError("FAILED_PRECONDITION", `no route to ${address}`));
      const { destination, endpoint } = route;
      const sourcePort = endpoint.freeUdpPort();
      const tuple = { source: endpoint.address, sourcePort, destination, destinationPort: port as Port };
      let answered = (): void => {};
      endpoint.listenUdp(sourcePort, () => answered());
      return Promise.resolve({
        source: tuple.source,
        sourcePort,
        send: (payload, timeoutMs) =>
          new Promise((resolve) => {
            const timer = clock.setTimer(timeoutMs, () => resolve("silent"));
            answered = () => {
              timer.cancel();
              resolve("answered");
            };
            endpoint.sendUdp(tuple, payload);
          }),
        close: () => endpoint.unlistenUdp(sourcePort),
      });
    },
    connect: (address, port, timeoutMs) => {
      const route = routeTo(address);
      if (route === null) return Promise.resolve({ source: "", sourcePort: 0, result: "unreachable", tookMs: 0 });
      return connect(route.endpoint, { ...route, port: port as Port, timeoutMs }, clock);
    },
  };
}

interface Asked {
  readonly destination: Endpoint["address"];
  readonly port: Port;
  readonly timeoutMs: number;
}

function connect(endpoint: Endpoint, { destination, port, timeoutMs }: Asked, clock: Clock): Promise<Trial> {
  return new Promise((resolve) => {
    const startedMs = clock.nowMs();
    let openMs: number | null = null;
    let isClosing = false;
    const done = (result: TrialResult): void => {
      timer.cancel();
      const { source, sourcePort } = connection.tuple;
      resolve({ source, sourcePort, result, tookMs: Math.round((openMs ?? clock.nowMs()) - startedMs) });
    };
    let timer = clock.setTimer(timeoutMs, () => {
      done("silent");
      connection.abort();
    });
    const connection = endpoint.connect(
      destination,
      port,
      {
        connected: (opened) => {
          openMs = clock.nowMs();
          timer.cancel();
          timer = clock.setTimer(WATCH_MS, () => {
            isClosing = true;
            timer = clock.setTimer(CLOSE_MS, () => opened.abort());
            opened.close();
          });
        },
        received: () => {},
        ended: (_connection, how) => {
          if (isClosing) done("open");
          else if (how === "reset") done(openMs === null ? "refused" : "reset");
        },
      },
      startedMs,
    );
  });
}
