/** The server on which `init`, `join`, `leave` and `restart` run. `linux-server.ts` is the real one. */
import type { IpAddress } from "../../lib/core/brands.js";
import type { Finding } from "../../lib/linux/check/finding.js";
import type { Role, Settings } from "../site/site-schema.js";

/** Folders in which systemd looks for programs. */
export const UNIT_PATH = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

export interface LocalServer extends Disk, Network {
  readonly isRoot: boolean;
  readonly hostName: string;
  /** True if systemd is process 1. */
  readonly hasSystemd: boolean;
  /** Locks this server against other installing commands, or rejects. The result or the process's end unlocks it. */
  lock(): Promise<() => void>;
  /** Asks the user, and returns true for "yes". False without a terminal. */
  confirm(question: string): Promise<boolean>;
  /** Runs a program to its end. Null: it is not installed. */
  run(program: string, ...words: readonly string[]): Promise<Outcome | null>;
  /** Returns the findings of `--check` for these settings, without those about certificates and Managers. */
  inspect(role: "mux" | "host", settings: Settings): Promise<readonly Finding[]>;
  /** Throws as the start of the process would, if these settings contradict each other or this server. */
  resolve(role: Role, settings: Settings): void;
  /** Returns the failed checks of the process that listens at `opsAddress`, with their reasons. Null: none answers. */
  failedChecks(opsAddress: string): Promise<ReadonlyMap<string, string> | null>;
}

export interface Outcome {
  readonly isSuccess: boolean;
  /** Standard output and standard error. */
  readonly text: string;
}

/** Every change is on the disk when its promise resolves. */
interface Disk {
  /** Null: there is no such file. */
  read(path: string): Promise<string | null>;
  /** Names in a folder; none if it does not exist. */
  list(folder: string): Promise<readonly string[]>;
  /** Replaces a file as a whole. Everybody may read it. */
  write(path: string, text: string): Promise<void>;
  /** Makes a folder that everybody may enter. */
  makeFolder(path: string): Promise<void>;
  /** Removes a file, or a folder with its content, if it exists. */
  remove(path: string): Promise<void>;
  /** Waits until the entries that another program has made in a folder are on the disk. */
  flush(folder: string): Promise<void>;
}

interface Network {
  /** Ethernet interfaces that are up and have an IPv4 address. */
  interfaces(): readonly LocalInterface[];
  /** Name of the interface by which packets to an address leave; null: there is no route. */
  interfaceTowards(address: IpAddress): string | null;
  /** True if another program listens at this TCP port. */
  isTaken(address: IpAddress, port: number): Promise<boolean>;
  /** Returns those of the addresses for which other devices answer, with their MAC addresses. */
  othersWith(interfaceName: string, addresses: readonly IpAddress[]): Promise<ReadonlyMap<IpAddress, string>>;
}

export interface LocalInterface {
  readonly name: string;
  /** The first one is the IPv4 address that MUX and Host Agent use. */
  readonly addresses: readonly [LocalAddress, ...LocalAddress[]];
}

interface LocalAddress {
  readonly address: IpAddress;
  /** Its subnet, "10.0.0.0/24". */
  readonly subnet: string;
}
