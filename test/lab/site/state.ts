/** All that a check could leave behind in the lab's site, for the runner's baseline. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import type { ManagersState } from "../programs/managers-state.js";
import type { SharedSite } from "../runner.js";
import { labProgram, on, Program } from "./commands.js";
import { processesOn, servers } from "./namespaces.js";
import { networksOf } from "./network-state.js";
import { ALL_BACKENDS } from "./plan.js";
import { servedFile } from "./services.js";
import { connectionOfOperator } from "./site-file.js";
import { muxCount } from "./size.js";
import { wiring } from "./wiring.js";

const READER = labProgram("managers-state");
let reader: Program | null = null;

async function managersState(): Promise<ManagersState> {
  if (reader === null || reader.hasEnded)
    reader = new Program("managers", `env ${connectionOfOperator()} ${READER}`, { stays: true });
  return (await reader.ask()) as ManagersState;
}

/** Returns the processes of all servers, each with the settings that its command line names. */
const processes = (all: readonly string[]): readonly string[] =>
  processesOn(all)
    .filter(({ pid }) => pid !== reader?.pid)
    .flatMap(({ server, command, isStopped }) => {
      const file = / --config (\S+\.json)/.exec(command)?.[1];
      const settings = file !== undefined && existsSync(file) ? readFileSync(file, "utf8").split("\n") : [];
      return [
        `${server}: ${isStopped ? "stopped " : ""}process ${command}`,
        ...settings.map((line) => `${file ?? ""}: ${line.trim()}`),
      ];
    });

/** Files such as "10M" stay, because they never change and take long to make. */
const servedFiles = (): readonly string[] =>
  ALL_BACKENDS.flatMap((backend) =>
    readdirSync(servedFile(backend, "")).flatMap((file) =>
      /^\d+M$/.test(file) ? [] : `${backend.name}: file ${file}`,
    ),
  );

/** Names each VIP that the router does not send to all MUXes. */
async function missingRoutes(router: string, vips: readonly string[]): Promise<readonly string[]> {
  const routes = (await on(router, "exec ip -oneline route show table all proto bird")).split("\n");
  return vips.flatMap((vip) => {
    const hops = routes.find((line) => line.startsWith(`${vip} `))?.match(/ via /g)?.length ?? 0;
    return hops === muxCount() ? [] : `${router} sends ${vip} to ${hops} MUXes`;
  });
}

export const LAB_STATE: Omit<SharedSite, "rebuild"> = {
  async problems() {
    const { problems, vips } = await managersState();
    if (problems.length > 0) return problems;
    return (await Promise.all(wiring().routers.map((router) => missingRoutes(router, vips)))).flat();
  },

  async facts() {
    const all = await servers();
    const running = processes(all); // before the commands that read the networks are processes, too
    const [{ facts }, networks] = await Promise.all([managersState(), networksOf(all)]);
    return [...all.map((server) => `server ${server}`), ...facts, ...running, ...servedFiles(), ...networks];
  },
};

/** Checks that build networks of their own begin without any server. */
export const EMPTY_STATE: Omit<SharedSite, "rebuild"> = {
  problems: async () => (await servers()).map((server) => `server ${server} is left`),
  facts: () => Promise.resolve([]),
};
