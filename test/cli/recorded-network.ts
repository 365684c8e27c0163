/** A network that keeps the requests of its user, as "method JSON". */
import type { Network } from "../../lib/runtime/env.js";

export function recordedNetwork(network: Network, requests: string[]): Network {
  const record = ({ path }: { readonly path: string }, request: unknown): void =>
    void requests.push(`${path} ${JSON.stringify(request)}`);
  return {
    serve: (...given) => network.serve(...given),
    probe: (...given) => network.probe(...given),
    connect: (...given) => {
      const channel = network.connect(...given);
      return {
        address: channel.address,
        call: (method, request, options) => {
          record(method, request);
          return channel.call(method, request, options);
        },
        open: (method) => channel.open(method),
        subscribe: (method, request) => {
          record(method, request);
          return channel.subscribe(method, request);
        },
        connect: () => channel.connect(),
        isHandshaking: () => channel.isHandshaking(),
        close: () => channel.close(),
      };
    },
  };
}
