/** Memory and processor time of running programs, from /proc. */
import { readdirSync, readFileSync } from "node:fs";
import { sumOf } from "../measure/statistics.js";

const MIB = 2 ** 20;
const read = (pid: number, file: string): string => readFileSync(`/proc/${pid}/${file}`, "latin1");
const threadsOf = (pid: number): readonly string[] => readdirSync(`/proc/${pid}/task`);

/** The process and its descendants. */
export const familyOf = (pid: number): readonly number[] => [
  pid,
  ...(read(pid, `task/${pid}/children`).match(/\d+/g) ?? []).map(Number).flatMap(familyOf),
];

/** Processor time in ms of the threads that run now. */
export const cpuMsOf = (pids: readonly number[]): number =>
  sumOf(
    pids.flatMap((pid) => threadsOf(pid).map((id) => Number.parseInt(read(pid, `task/${id}/schedstat`), 10) / 1e6)),
  );

export const privateMibOf = (pids: readonly number[]): number =>
  sumOf(pids.map((pid) => Number(/^Anonymous: +(\d+)/m.exec(read(pid, "smaps_rollup"))?.[1]) / 1_024));

/** Memory of the kernel that the processes have mapped or hold a descriptor of: BPF maps, and the rings of sockets. */
export function kernelMibOf(pids: readonly number[]): number {
  const bytesOf = new Map<string, number>();
  for (const pid of pids) {
    for (const fd of readdirSync(`/proc/${pid}/fdinfo`)) {
      const [, bytes, id] = /^memlock:\s+(\d+)\nmap_id:\s+(\d+)/m.exec(infoOf(pid, fd)) ?? [];
      if (id !== undefined) bytesOf.set(`map ${id}`, Number(bytes));
    }
    for (const [, from = "", to = "", name = ""] of read(pid, "maps").matchAll(/^(\w+)-(\w+) .* (socket:\S+)$/gm))
      bytesOf.set(`${name} ${from}`, Number(BigInt(`0x${to}`) - BigInt(`0x${from}`)));
  }
  return sumOf([0, ...bytesOf.values()]) / MIB;
}

function infoOf(pid: number, fd: string): string {
  try {
    return read(pid, `fdinfo/${fd}`);
  } catch {
    return ""; // it has just been closed
  }
}
