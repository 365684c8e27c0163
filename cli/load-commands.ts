/** The commands by name. Only the one that runs is loaded, because loading all takes longer than most commands. */
import type { CreateCommand } from "./program.js";

const COMMANDS: Readonly<Record<string, () => Promise<CreateCommand>>> = {
  expose: async () => (await import("./commands/expose.js")).exposeCommand,
  init: async () => (await import("./commands/install.js")).initCommand,
  join: async () => (await import("./commands/install.js")).joinCommand,
  leave: async () => (await import("./commands/install.js")).leaveCommand,
  restart: async () => (await import("./commands/install.js")).restartCommand,
  "sync-keys": async () => (await import("./commands/install.js")).syncKeysCommand,
  recover: async () => (await import("./commands/install.js")).recoverCommand,
  readdress: async () => (await import("./commands/install.js")).readdressCommand,
  apply: async () => (await import("./commands/apply.js")).applyCommand,
  plan: async () => (await import("./commands/plan.js")).planCommand,
  diff: async () => (await import("./commands/plan.js")).diffCommand,
  get: async () => (await import("./commands/get.js")).getCommand,
  describe: async () => (await import("./commands/describe.js")).describeCommand,
  edit: async () => (await import("./commands/edit.js")).editCommand,
  wait: async () => (await import("./commands/wait.js")).waitCommand,
  delete: async () => (await import("./commands/delete.js")).deleteCommand,
  status: async () => (await import("./commands/status.js")).statusCommand,
  top: async () => (await import("./commands/top.js")).topCommand,
  cluster: async () => (await import("./commands/cluster.js")).clusterCommand,
  server: async () => (await import("./commands/server.js")).serverCommand,
  token: async () => (await import("./commands/token.js")).tokenCommand,
  credential: async () => (await import("./commands/credential.js")).credentialCommand,
  ca: async () => (await import("./commands/ca.js")).caCommand,
  snat: async () => (await import("./commands/snat.js")).snatCommand,
  host: async () => (await import("./commands/host.js")).hostCommand,
  mux: async () => (await import("./commands/mux.js")).muxCommand,
  vip: async () => (await import("./commands/vip.js")).vipCommand,
  pool: async () => (await import("./commands/pool.js")).poolCommand,
  dip: async () => (await import("./commands/dip.js")).dipCommand,
  dns: async () => (await import("./commands/dns.js")).dnsCommand,
  flow: async () => (await import("./commands/flow.js")).flowCommand,
  scope: async () => (await import("./commands/scope.js")).scopeCommand,
  reach: async () => (await import("./commands/reach.js")).reachCommand,
  path: async () => (await import("./commands/path.js")).pathCommand,
  capture: async () => (await import("./commands/capture.js")).captureCommand,
  explain: async () => (await import("./commands/explain.js")).explainCommand,
  history: async () => (await import("./commands/history.js")).historyCommand,
  rollback: async () => (await import("./commands/rollback.js")).rollbackCommand,
  site: async () => (await import("./commands/site.js")).siteCommand,
  start: async () => (await import("./commands/start.js")).startCommand,
  version: async () => (await import("./commands/version.js")).versionCommand,
  certs: async () => (await import("./commands/certs.js")).certsCommand,
  completion: async () => (await import("./commands/completion.js")).completionCommand,
  console: async () => (await import("./commands/console.js")).consoleCommand,
};

export const COMMAND_NAMES = Object.keys(COMMANDS);

export async function loadCommands(name: string): Promise<readonly CreateCommand[]> {
  // `completion` describes all commands, and so does the help.
  const isOne = Object.hasOwn(COMMANDS, name) && name !== "completion";
  return Promise.all(Object.entries(COMMANDS).flatMap(([each, load]) => (isOne && each !== name ? [] : [load()])));
}
