/** The `ananta` command on the machine "desk" of a virtual world. */
import { runCli } from "../../cli/program.js";
import type { Network } from "../../lib/runtime/env.js";
import type { ServiceClient } from "../../lib/runtime/service-client.js";
import type { Endpoint } from "../../sandbox/endpoints/endpoint.js";
import { endpointServices } from "../../sandbox/endpoints/service-client.js";
import { allCommands } from "../kit/all-commands.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import type { WholeSite } from "./whole-site.js";

export interface Run {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** The machine, and what its user does. */
export interface Desk {
  /** Texts by path. Files that the command writes or removes change here. */
  readonly files?: Record<string, string>;
  readonly variables?: Readonly<Record<string, string>>;
  readonly isTty?: boolean;
  /** Tenant of the certificates, if a command is given some. */
  readonly tenant?: string;
  /** True: the machine is a server of `ananta init` or `join`. */
  readonly hasJoined?: boolean;
  /** Test traffic to services. Default: the machine has no address, and commands may send nothing. */
  readonly services?: Partial<ServiceClient>;
  /** Changes in the editor. Default: none. */
  readonly edit?: (text: string) => string | Promise<string>;
  /** Answers questions at the terminal. Default: nobody is there. */
  readonly confirm?: (question: string) => Promise<boolean>;
  /** Time in ms after which Ctrl-C is sent. */
  readonly interruptAfterMs?: number;
  /** Runs before the first request of this method is sent. */
  readonly beforeWriting?: { readonly method: "Apply" | "Delete"; readonly run: () => Promise<unknown> };
}

type Words = string | readonly string[];

/** Runs `ananta WORDS` on a machine of the site, which can send packets to VIPs, until it ends. */
export const ananta = (site: WholeSite, machine: Endpoint, words: Words): Promise<Run> =>
  site.world.run(startAnanta(site, machine, words), 60_000);

/** Like `ananta`, but the caller advances the time. */
export const startAnanta = ({ world, apiAddresses }: WholeSite, machine: Endpoint, words: Words, desk: Desk = {}) =>
  startAtDesk(world, words, {
    variables: { ANANTA_ENDPOINTS: apiAddresses.join(",") },
    services: endpointServices([machine], world.env("desk").clock),
    ...desk,
  });

/** Runs `ananta WORDS` in a world without a site. */
export function anantaAlone(words: Words, desk: Desk = {}): Promise<Run> {
  const world = new VirtualWorld({ seed: testSeed("alone") });
  return world.run(startAtDesk(world, words, desk));
}

const unused = (): Promise<never> => Promise.reject(new Error("not used"));

/** Starts `ananta WORDS`. It runs while the caller advances the time. */
export async function startAtDesk(world: VirtualWorld, words: Words, desk: Desk = {}): Promise<Run> {
  const { files = {}, variables = {}, isTty = false, edit, interruptAfterMs, beforeWriting } = desk;
  const own = world.env("desk");
  const env = beforeWriting ? { ...own, network: holding(own.network, beforeWriting) } : own;
  const written = { out: "", err: "" };
  const interrupt = new AbortController();
  if (interruptAfterMs !== undefined) env.clock.setTimer(interruptAfterMs, () => interrupt.abort());
  const remove = (path: string): Promise<void> => Promise.resolve(void Reflect.deleteProperty(files, path));
  const code = await runCli(
    typeof words === "string" ? words.split(" ").filter((word) => word !== "") : words,
    {
      env,
      secured: () => ({ network: env.network, tenant: desk.tenant, warnings: [] }),
      services: { addresses: () => [], connect: unused, openUdp: unused, ...desk.services },
      joinedServer: () => (desk.hasJoined === true ? { endpoints: [], operator: () => ({ tls: "off" }) } : null),
      joinNetwork: unused,
      variables,
      out: { write: (text) => void (written.out += text), isTty },
      err: { write: (text) => void (written.err += text), isTty },
      files: {
        read: (path) =>
          path in files
            ? Promise.resolve(files[path]!)
            : Promise.reject(Object.assign(new Error("no"), { code: "ENOENT" })),
        manifestsIn: (path) => {
          const inside = Object.keys(files).filter((name) => name.startsWith(`${path}/`));
          return Promise.resolve(
            inside.length > 0 ? inside.filter((name) => /\.(ya?ml|json)$/.test(name)).sort() : null,
          );
        },
        write: (path, text) => Promise.resolve(void (files[path] = text)),
        remove,
      },
      edit: async (path, text) => {
        files[path] = (await edit?.(text)) ?? text;
        return { path, discard: () => remove(path) };
      },
      confirm: desk.confirm,
      interrupted: interrupt.signal,
      version: "1.2.3",
      startSite: unused,
    },
    allCommands,
  );
  return { code, ...written };
}

/** A network whose calls of one method wait for `run`. */
function holding(network: Network, { method: name, run }: NonNullable<Desk["beforeWriting"]>): Network {
  let held: Promise<unknown> | undefined;
  return {
    ...network,
    connect: (...given) => {
      const channel = network.connect(...given);
      const call = channel.call.bind(channel);
      channel.call = async (method, request, options) => {
        if (method.path.endsWith(`/${name}`)) await (held ??= run());
        return call(method, request, options);
      };
      return channel;
    },
  };
}
