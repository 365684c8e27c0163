/**
 * Listening sockets of machines that are containers or network namespaces of this server, or the server itself. The
 * kernel shows them in `/proc/PID/net` of any process in the namespace. A virtual machine has a kernel of its own, and
 * this server cannot see into it.
 */
import { readdir, readFile, stat } from "node:fs/promises";
import type { IpAddress } from "../../../lib/core/brands.js";
import { hasAddress, type ListeningSocket, listeningSockets, listenOverflows } from "./socket-tables.js";

/** A machine of this server. */
export interface LocalMachine {
  readonly address: IpAddress;
  /** Interface that leads to the machine; null: the machine is the server itself, unless it is routed. */
  readonly nic: string | null;
  readonly routed?: boolean;
}

export interface SocketView {
  /** Why the server cannot see into the machine; null: it can. */
  readonly hiddenBecause: string | null;
  readonly sockets: readonly ListeningSocket[];
  /** TCP connections that the machine dropped since its start because an accept queue was full. */
  readonly listenOverflows: number;
}

/** Maximum number of namespaces that are searched. */
const NAMESPACES_MAX = 4_096;

const NO_PROCESS = "no process of this host has the address: a virtual machine, or stopped";
const OWN = "/proc/self/net";

export async function socketsOf({ address, nic, routed = false }: LocalMachine): Promise<SocketView> {
  const [namespace, another] = nic === null && !routed ? [await ownNamespace()] : await namespacesWith(address);
  // Tenants may have machines with the same address.
  if (another !== undefined) return hidden("several containers of this host have the address");
  const tables = namespace && (await readTables(namespace, ["tcp", "tcp6", "udp", "udp6", "netstat"]));
  if (!tables) return hidden(NO_PROCESS);
  const [tcp, tcp6, udp, udp6, netstat] = tables;
  const sockets = [
    ...[tcp, tcp6].flatMap((text) => listeningSockets("tcp", text ?? "")),
    ...[udp, udp6].flatMap((text) => listeningSockets("udp", text ?? "")),
  ];
  return { hiddenBecause: null, sockets, listenOverflows: listenOverflows(netstat ?? "") };
}

export const hidden = (reason: string): SocketView => ({ hiddenBecause: reason, sockets: [], listenOverflows: 0 });

/** A network namespace, and the folders `/proc/PID/net` of its processes. */
interface Namespace {
  /** Every namespace has its own inode for the same table, which needs no right to the process. */
  readonly inode: number | null;
  readonly folders: readonly string[];
}

/** A namespace and the tables with its addresses. */
interface FoundNamespace extends Namespace {
  readonly trie: string;
  readonly ipv6: string;
}

const ownNamespace = async (): Promise<Namespace> => ({ inode: await inodeOf(OWN), folders: [OWN] });

/**
 * Reads tables through a process that is still in the namespace afterwards: those of one that has ended would seem
 * empty. Null: there is no such process. A table that the kernel lacks, as without IPv6, is "".
 */
async function readTables({ inode, folders }: Namespace, names: readonly string[]): Promise<readonly string[] | null> {
  for (const folder of folders) {
    const tables = await Promise.all(names.map((name) => readFile(`${folder}/${name}`, "latin1").catch(() => "")));
    if ((await inodeOf(folder)) === inode) return tables;
  }
  return null;
}

/** Time in ms for which a search is used again. Questions about many machines come together. */
const SEARCH_MS = 1_000;
let lastSearch: { readonly atMs: number; readonly found: Promise<readonly FoundNamespace[]> } | null = null;

/** Other namespaces that have the address. */
async function namespacesWith(address: IpAddress): Promise<readonly Namespace[]> {
  const nowMs = performance.now();
  if (lastSearch === null || nowMs - lastSearch.atMs > SEARCH_MS)
    lastSearch = { atMs: nowMs, found: otherNamespaces() };
  return (await lastSearch.found).filter((tables) => hasAddress(address, tables));
}

async function otherNamespaces(): Promise<readonly FoundNamespace[]> {
  const processes = (await readdir("/proc").catch(() => [])).filter((name) => /^[0-9]+$/.test(name));
  const own = await inodeOf(OWN);
  const byInode = new Map<number, string[]>();
  for (const pid of processes) {
    const folder = `/proc/${pid}/net`;
    const inode = await inodeOf(folder);
    if (inode === null || inode === own) continue;
    if (!byInode.has(inode) && byInode.size < NAMESPACES_MAX) byInode.set(inode, []);
    byInode.get(inode)?.push(folder);
  }
  const found: FoundNamespace[] = [];
  for (const [inode, folders] of byInode) {
    const [trie = "", ipv6 = ""] = (await readTables({ inode, folders }, ["fib_trie", "if_inet6"])) ?? [];
    found.push({ inode, folders, trie, ipv6 });
  }
  return found;
}

/** Null: the process has ended. */
const inodeOf = (folder: string): Promise<number | null> =>
  stat(`${folder}/dev`).then(
    ({ ino }) => ino,
    () => null,
  );
