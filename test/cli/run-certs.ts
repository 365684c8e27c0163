/** Runs `ananta certs WORDS` with real files. It waits for no other machine, so it needs no virtual time. */
import { runCli } from "../../cli/program.js";
import { allCommands } from "../kit/all-commands.js";
import { VirtualWorld, testSeed } from "../kit/virtual-world.js";
import type { Run } from "./fake-site.js";

const unused = (): Promise<never> => Promise.reject(new Error("not used"));
const env = new VirtualWorld({ seed: testSeed("certs") }).env("desk");

export async function certs(words: string): Promise<Run> {
  const written = { out: "", err: "" };
  const code = await runCli(
    ["certs", ...words.trim().split(/ +/)],
    {
      env,
      secured: () => ({ network: env.network, warnings: [] }),
      services: { addresses: () => [], connect: unused, openUdp: unused },
      variables: {},
      out: { write: (text) => void (written.out += text), isTty: false },
      err: { write: (text) => void (written.err += text), isTty: false },
      files: {
        read: () => Promise.reject(new Error("not used")),
        manifestsIn: () => Promise.resolve(null),
        write: () => Promise.reject(new Error("not used")),
        remove: () => Promise.reject(new Error("not used")),
      },
      interrupted: new AbortController().signal,
      version: "1.2.3",
      joinNetwork: () => Promise.reject(new Error("not used")),
      edit: () => Promise.reject(new Error("not used")),
      startSite: () => Promise.reject(new Error("not used")),
    },
    allCommands,
  );
  return { code, ...written };
}
