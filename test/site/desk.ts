/** The `ananta` command on a machine of the site, which can send packets to VIPs. */
import { runCli } from "../../cli/program.js";
import { allCommands } from "../kit/all-commands.js";
import type { Endpoint } from "../../cli/start/endpoints/endpoint.js";
import { endpointServices } from "../../cli/start/endpoints/service-client.js";
import type { WholeSite } from "./whole-site.js";

export interface Run {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** Runs `ananta WORDS` on the machine until it ends. Words in one text have single spaces between them. */
export async function ananta(site: WholeSite, machine: Endpoint, words: string | readonly string[]): Promise<Run> {
  const env = site.world.env("desk");
  const written = { out: "", err: "" };
  const unused = (): Promise<never> => Promise.reject(new Error("not used"));
  const done = runCli(
    typeof words === "string" ? words.split(" ") : words,
    {
      env,
      secured: () => ({ network: env.network, warnings: [] }),
      services: endpointServices([machine], env.clock),
      joinNetwork: unused,
      variables: { ANANTA_ENDPOINTS: site.managers.apiAddresses.join(",") },
      out: { write: (text) => void (written.out += text), isTty: false },
      err: { write: (text) => void (written.err += text), isTty: false },
      files: { read: unused, manifestsIn: unused, write: unused, remove: unused },
      interrupted: new AbortController().signal,
      version: "test",
      startSite: unused,
    },
    allCommands,
  );
  const code = await site.world.run(done, 60_000);
  return { code, ...written };
}
