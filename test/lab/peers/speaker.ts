/**
 * A MUX's announcer without Managers and packets. Its parent (announcer.ts) sends commands, and gets the state after
 * each.
 */
import type { IpAddress } from "../../../lib/core/brands.js";
import type { RoutesConfig, XdpIoConfig } from "../../../mux/config.js";
import { createAnnouncer } from "../../../mux/routing/create-announcer.js";
import type { RouteAnnouncer, RouterSessionStatus } from "../../../mux/routing/route-announcer.js";
import { createRandom } from "../../../lib/core/random.js";
import type { Log } from "../../../lib/runtime/env.js";
import { nodeClock } from "../../../lib/runtime/node/clock.js";

export type Command =
  | {
      readonly kind: "start";
      readonly routes: RoutesConfig;
      readonly io: Pick<XdpIoConfig, "interface" | "ownAddress" | "ownAddressIpv6">;
    }
  | { readonly kind: "announce"; readonly vips: readonly IpAddress[] }
  | { readonly kind: "drain" | "status" | "stop" }
  /** Blocks the event loop for this time. */
  | { readonly kind: "hang"; readonly ms: number };

export interface Answer {
  readonly announced: readonly IpAddress[];
  readonly problem: string | null;
  readonly sessions: readonly RouterSessionStatus[];
}

const nothing = (): void => undefined;
/** Logs nothing: a check requests the state instead. */
const silent: Log = { debug: nothing, info: nothing, warn: nothing, error: nothing, with: () => silent };

let announcer: RouteAnnouncer | null = null;

function start({ routes, io }: Extract<Command, { kind: "start" }>): void {
  const env = { clock: nodeClock, log: silent, random: createRandom(process.pid) };
  const hooks = { selfTest: () => true, willAnnounce: () => undefined };
  announcer = createAnnouncer(env, { name: "mux-1", address: io.ownAddress, addressIpv6: null, routes }, io, hooks);
  announcer?.start();
}

process.on("message", (command: Command) => {
  if (command.kind === "start") start(command);
  else if (command.kind === "announce") announcer?.announce(command.vips);
  else if (command.kind === "drain") announcer?.drain();
  else if (command.kind === "stop") announcer?.stop();
  else if (command.kind === "hang") for (const endMs = performance.now() + command.ms; performance.now() < endMs;);
  if (announcer === null) return;
  const { announced, problem, sessions } = announcer;
  process.send?.({ announced, problem, sessions } satisfies Answer);
  if (command.kind === "stop") process.disconnect?.();
});
