/** The `ananta` command on a machine of the site, which can send packets to VIPs. */
import { runCli } from "../../cli/program.js";
import { recordedNetwork } from "../cli/recorded-network.js";
import { allCommands } from "../kit/all-commands.js";
import type { Endpoint } from "../../sandbox/endpoints/endpoint.js";
import { endpointServices } from "../../sandbox/endpoints/service-client.js";
import type { WholeSite } from "./whole-site.js";

export interface Run {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** Files of the machine by path, and what its user does in the editor. */
export interface Desk {
  readonly files?: Record<string, string>;
  readonly edit?: (text: string) => string | Promise<string>;
  /** Runs before the first request of this method is sent. */
  readonly beforeWriting?: { readonly method: "Apply" | "Delete"; readonly run: () => Promise<unknown> };
}

/** Runs `ananta WORDS` on the machine until it ends. Words in one text have single spaces between them. */
export const ananta = (site: WholeSite, machine: Endpoint, words: string | readonly string[]): Promise<Run> =>
  site.world.run(startAnanta(site, machine, words), 60_000);

/** Like `ananta`, but the caller advances the time. */
export async function startAnanta(
  site: WholeSite,
  machine: Endpoint,
  words: string | readonly string[],
  { files = {}, edit = (text) => text, beforeWriting }: Desk = {},
): Promise<Run> {
  const desk = site.world.env("desk");
  let held: Promise<unknown> | undefined;
  const hold = (path: string): Promise<unknown> =>
    beforeWriting && path.endsWith(`/${beforeWriting.method}`) ? (held ??= beforeWriting.run()) : Promise.resolve();
  const env = beforeWriting ? { ...desk, network: recordedNetwork(desk.network, [], hold) } : desk;
  const written = { out: "", err: "" };
  const unused = (): Promise<never> => Promise.reject(new Error("not used"));
  const code = await runCli(
    typeof words === "string" ? words.split(" ") : words,
    {
      env,
      secured: () => ({ network: env.network, warnings: [] }),
      services: endpointServices([machine], env.clock),
      joinNetwork: unused,
      variables: { ANANTA_ENDPOINTS: site.managers.apiAddresses.join(",") },
      out: { write: (text) => void (written.out += text), isTty: false },
      err: { write: (text) => void (written.err += text), isTty: false },
      files: {
        read: (path) => (path in files ? Promise.resolve(files[path]!) : unused()),
        manifestsIn: () => Promise.resolve(null),
        write: unused,
        remove: unused,
      },
      edit: async (path, text) => {
        files[path] = await edit(text);
        return { path, discard: () => Promise.resolve(void Reflect.deleteProperty(files, path)) };
      },
      interrupted: new AbortController().signal,
      version: "test",
      startSite: unused,
    },
    allCommands,
  );
  return { code, ...written };
}
