/** The real server behind `LocalServer`. */
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { chmod, mkdir, readdir, rm } from "node:fs/promises";
import { get } from "node:http";
import { createServer } from "node:net";
import { hostname } from "node:os";
import { dirname } from "node:path";
import { text as textOf } from "node:stream/consumers";
import { serverUse as agentUse } from "../../agent/server-check.js";
import { agentSettings, configOf as agentConfigOf } from "../../agent/settings.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { formatPrefix, parsePrefix } from "../../lib/core/prefix.js";
import type { Finding } from "../../lib/linux/check/finding.js";
import { claimServer } from "../../lib/linux/instance.js";
import { AddressResponder } from "../../lib/linux/network/address-responder.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { inspectServer, readUplink } from "../../lib/linux/server-process.js";
import { ifAbsent } from "../../lib/runtime/node/file-errors.js";
import { syncFolder, writeAtomically } from "../../lib/runtime/node/write-atomically.js";
import { readText } from "../../lib/settings/settings.js";
import { configOf as managerConfigOf, managerSettings } from "../../manager/settings.js";
import { serverUse as muxUse } from "../../mux/server-check.js";
import { configOf as muxConfigOf, muxSettings } from "../../mux/settings.js";
import { failed, readIfPresent } from "../certs/files.js";
import { ROLE_FACTS } from "../site/process-settings.js";
import type { Role, Settings } from "../site/site-schema.js";
import { type LocalInterface, type LocalServer, type Outcome, UNIT_PATH } from "./local-server.js";
import { confirm } from "../terminal/confirm.js";

const FILE_MODE = 0o644;
const FOLDER_MODE = 0o755;
/** Time limit in ms for the answer of a process on loopback. */
const ANSWER_MS = 5_000;

export const linuxServer = (): LocalServer => ({
  isRoot: process.getuid?.() === 0,
  hostName: hostname(),
  hasSystemd: existsSync("/run/systemd/system"), // as sd_booted(3)
  lock: () => claimServer("ananta init, join, leave, restart or sync-keys"),
  confirm,
  run,
  inspect,
  resolve: resolveSettings,
  failedChecks,

  read: readIfPresent,
  list: (folder) => naming("list", folder, readdir(folder).catch(ifAbsent([]))),
  write: (path, text) => naming("write", path, write(path, text)),
  makeFolder: (path) => naming("make", path, makeFolder(path)),
  remove: (path) => naming("remove", path, remove(path)),
  flush: (folder) => naming("write", folder, flush(folder)),

  interfaces,
  interfaceTowards: (destination) => {
    const { view } = HostNetwork.shared;
    return view.linkAt(view.route({ destination })?.hops[0]?.link ?? 0)?.name ?? null;
  },
  isTaken,
  othersWith: (interfaceName, addresses) => {
    const responder = new AddressResponder(interfaceName);
    return responder.othersWith(addresses).finally(() => responder.close());
  },
});

const naming = <Result>(verb: string, path: string, work: Promise<Result>): Promise<Result> =>
  work.catch((caught: unknown) => Promise.reject(failed(verb, path, caught)));

/** Temporary file of an atomic write. Its name is fixed, so that a later run removes what an interrupted one left. */
const unfinished = (path: string): string => `${path}.new`;

async function write(path: string, text: string): Promise<void> {
  await makeFolder(dirname(path));
  await writeAtomically(path, text, { mode: FILE_MODE, unfinished: unfinished(path) });
}

async function makeFolder(path: string): Promise<void> {
  if (existsSync(path)) return;
  await makeFolder(dirname(path));
  await mkdir(path);
  await chmod(path, FOLDER_MODE);
  await flush(dirname(path));
}

async function remove(path: string): Promise<void> {
  for (const each of [unfinished(path), path]) await rm(each, { recursive: true, force: true });
  await flush(dirname(path));
}

async function flush(folder: string): Promise<void> {
  if (existsSync(folder)) await syncFolder(folder);
}

function run(program: string, ...words: readonly string[]): Promise<Outcome | null> {
  // Append systemd's folders: under sudo and su, PATH lacks some of them.
  const PATH = [process.env["PATH"] ?? "", ...UNIT_PATH].filter((folder) => folder !== "").join(":");
  return new Promise((resolve) => {
    execFile(program, words, { env: { ...process.env, PATH, LC_ALL: "C" } }, (error, out, err) =>
      resolve(error?.code === "ENOENT" ? null : { isSuccess: error === null, text: `${out}${err}`.trim() }),
    );
  });
}

async function inspect(role: "mux" | "host", settings: Settings): Promise<readonly Finding[]> {
  const findings = await inspectServer(`ananta-${ROLE_FACTS[role].program}`, () => {
    const system = { uplink: readUplink, read: () => "" }; // these settings name no file
    const use =
      role === "mux"
        ? muxUse(muxConfigOf(muxSettings.parse(settings), system))
        : agentUse(agentConfigOf(agentSettings.parse(settings), system));
    return { use: { ...use!, managers: [] }, opsAddress: null, mayListenBeyondLoopback: false }; // it has an interface
  });
  return findings.filter(({ name }) => name !== "managers");
}

function resolveSettings(role: Role, settings: Settings): void {
  const system = { uplink: readUplink, read: readText };
  if (role === "manager") managerConfigOf(managerSettings.parse(settings));
  else if (role === "mux") muxConfigOf(muxSettings.parse(settings), system);
  else agentConfigOf(agentSettings.parse(settings), system);
}

function failedChecks(opsAddress: string): Promise<ReadonlyMap<string, string> | null> {
  const parse = (text: string): ReadonlyMap<string, string> | null =>
    text.startsWith("[+]ping ok")
      ? new Map([...text.matchAll(/^\[-\](\S+) failed:? ?(.*)$/gm)].map(([, name = "", reason = ""]) => [name, reason]))
      : null;
  return new Promise((resolve) => {
    const options = { agent: false, signal: AbortSignal.timeout(ANSWER_MS) };
    get(`http://${opsAddress}/readyz?verbose`, options, (response) => {
      resolve(textOf(response).then(parse, () => null));
    }).on("error", () => resolve(null));
  });
}

function interfaces(): readonly LocalInterface[] {
  const { view } = HostNetwork.shared;
  return view.links.flatMap(({ index, name, isUp, isWithoutArp = false }) => {
    const usable = view
      .addressesAt(index)
      .filter(({ isGlobal, isUsable }) => isGlobal && isUsable)
      .map(({ address, prefixLength }) => ({
        address,
        subnet: formatPrefix(parsePrefix(`${address}/${prefixLength}`)!), // the kernel's addresses parse
      }));
    const first = usable.find(({ address }) => address === view.facts(index)?.ipv4[0]);
    if (!isUp || isWithoutArp || first === undefined) return [];
    return [{ name, addresses: [first, ...usable.filter((other) => other !== first)] }];
  });
}

function isTaken(address: IpAddress, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy());
    server.on("error", ({ code }: NodeJS.ErrnoException) => resolve(code === "EADDRINUSE"));
    server.listen(port, address, () => server.close(() => resolve(false)));
  });
}
