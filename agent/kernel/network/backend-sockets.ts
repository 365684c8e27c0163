/**
 * Listening sockets of backends that are containers or network namespaces of this server, or the server itself. The
 * kernel shows them in `/proc/PID/net` of any process in the namespace. A virtual machine has a kernel of its own, and
 * this server cannot see into it.
 *
 * Tenants may use the same address, and a workload may choose any. So a namespace counts only if the backend's own
 * interface leads to it.
 */
import { readdir, readFile, stat } from "node:fs/promises";
import type { IpAddress } from "../../../lib/core/brands.js";
import { HostNetwork } from "../../../lib/linux/network/host-network.js";
import { VethPeers } from "./veth-peers.js";
import { hasAddress, type ListeningSocket, listeningSockets, listenOverflows } from "./socket-tables.js";

/** A backend of this server. */
export interface LocalBackend {
  readonly address: IpAddress;
  /** Interface that leads to the backend; null: the backend is the server itself, unless it is routed. */
  readonly nic: string | null;
  readonly routed?: boolean;
}

export interface SocketView {
  /** Why the server cannot see into the backend; null: it can. */
  readonly hiddenBecause: string | null;
  readonly sockets: readonly ListeningSocket[];
  /** TCP connections that the backend dropped since its start because an accept queue was full. */
  readonly listenOverflows: number;
}

/** Maximum number of namespaces that are searched. */
const NAMESPACES_MAX = 4_096;

const NO_PROCESS = "no process of this host has the address: a virtual machine, or stopped, or not behind a veth";
const OWN = "self";

export async function socketsOf(backend: LocalBackend): Promise<SocketView> {
  const { address, nic, routed = false } = backend;
  const [namespace, another] =
    nic === null && !routed ? [await ownNamespace()] : behindInterface(backend, await namespacesWith(address));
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

/** A network namespace, and the names of its processes in /proc. */
interface Namespace {
  /** Inode of /proc/PID/net/dev. It identifies the namespace, and needs no permission on the process. */
  readonly inode: number | null;
  readonly pids: readonly string[];
}

/** A namespace with the text of its `fib_trie` and `if_inet6`, which list its addresses. */
interface FoundNamespace extends Namespace {
  readonly trie: string;
  readonly ipv6: string;
}

const ownNamespace = async (): Promise<Namespace> => ({ inode: await inodeOf(OWN), pids: [OWN] });

/**
 * Reads files of /proc/PID/net through a process that is still in the namespace afterwards: those of an exited process
 * would seem empty. Null: no process is left. A file that the kernel lacks, as without IPv6, is "".
 */
async function readTables({ inode, pids }: Namespace, names: readonly string[]): Promise<readonly string[] | null> {
  for (const pid of pids) {
    const tables = await Promise.all(
      names.map((name) => readFile(`/proc/${pid}/net/${name}`, "latin1").catch(() => "")),
    );
    if ((await inodeOf(pid)) === inode) return tables;
  }
  return null;
}

/** Selects the namespaces at the veth peer of the backend's interface, or of the bridge port that leads to it. */
function behindInterface({ address, nic }: LocalBackend, namespaces: readonly Namespace[]): readonly Namespace[] {
  if (namespaces.length === 0) return [];
  const { view } = HostNetwork.shared;
  const link =
    nic === null ? view.linkAt(view.route({ destination: address })?.hops[0]?.link ?? 0) : view.linkNamed(nic);
  if (link === null) return [];
  const vethPeers = new VethPeers();
  try {
    const ports = view.links.filter(({ master }) => master === link.index).map(({ index }) => vethPeers.of(index));
    const ends = [vethPeers.of(link.index), ...ports.filter((end) => end?.addresses.includes(address))];
    const ids = new Set<number | null>(ends.flatMap((end) => end?.namespace ?? []));
    return namespaces.filter(({ pids }) => pids.some((pid) => ids.has(vethPeers.namespaceOf(Number(pid)))));
  } finally {
    vethPeers.close();
  }
}

/** Time in ms for which the list of namespaces is cached. Requests for many backends arrive in bursts. */
const SEARCH_MS = 1_000;
let lastSearch: { readonly atMs: number; readonly found: Promise<readonly FoundNamespace[]> } | null = null;

/** Returns the namespaces, other than this process's, that have the address. */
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
    const inode = await inodeOf(pid);
    if (inode === null || inode === own) continue;
    if (!byInode.has(inode) && byInode.size < NAMESPACES_MAX) byInode.set(inode, []);
    byInode.get(inode)?.push(pid);
  }
  const found: FoundNamespace[] = [];
  for (const [inode, pids] of byInode) {
    const [trie = "", ipv6 = ""] = (await readTables({ inode, pids }, ["fib_trie", "if_inet6"])) ?? [];
    found.push({ inode, pids, trie, ipv6 });
  }
  return found;
}

/** Returns the inode that identifies a process's network namespace; null: the process has ended. */
const inodeOf = (pid: string): Promise<number | null> =>
  stat(`/proc/${pid}/net/dev`).then(
    ({ ino }) => ino,
    () => null,
  );
