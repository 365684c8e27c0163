import type { ananta } from "../../proto/gen/wire.js";
import type { Env } from "../../lib/runtime/env.js";

/** Environment in which hellos have a boot id without the mark of agents that answer probes. */
export function withOldBootId(env: Env): Env {
  const { network } = env;
  const connect: Env["network"]["connect"] = (address, options) => {
    const channel = network.connect(address, options);
    const open = channel.open.bind(channel);
    channel.open = (method) => {
      const stream = open(method);
      const send = stream.send.bind(stream);
      stream.send = (message) => {
        const { identity } = (message as ananta.v1.AgentToManager.$Properties).hello ?? {};
        if (identity?.bootId) identity.bootId = identity.bootId.replace(/.{8}$/, "00000000");
        return send(message);
      };
      return stream;
    };
    return channel;
  };
  const { serve, probe } = network;
  return { ...env, network: { connect, serve: serve.bind(network), probe: probe.bind(network) } };
}
