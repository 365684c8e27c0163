/** A network that keeps the requests of its user, as "method JSON". A call waits for what `hold` returns for it. */
import type { Network } from "../../lib/runtime/env.js";

export function recordedNetwork(
  network: Network,
  requests: string[],
  hold?: (path: string) => Promise<unknown>,
): Network {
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
          const send = () => channel.call(method, request, options);
          return hold?.(method.path).then(send) ?? send();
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
