/** Asks the kernel what processes have left in this network namespace. No name or handle comes from the product. */
import koffi from "koffi";
import { execFileSync } from "node:child_process";
import { libbpf } from "../../lib/linux/bpf/libbpf.js";
import { checked, close } from "../../lib/linux/system.js";

type Call = (...words: readonly unknown[]) => number;
const queryPrograms = libbpf("int bpf_prog_query(int, int, uint32_t, void*, void*, void*)") as Call;
const programOfId = libbpf("int bpf_prog_get_fd_by_id(uint32_t)") as Call;
const mapOfId = libbpf("int bpf_map_get_fd_by_id(uint32_t)") as Call;
const infoOf = libbpf("int bpf_obj_get_info_by_fd(int, void*, void*)") as Call;

const TCX_TYPES = { ingress: 46, egress: 47 };
const IDS_MAX = 64;
/** Offsets in `struct bpf_prog_info` and `struct bpf_map_info`. */
const INFO = { mapCount: 52, mapIds: 56, programName: 64, mapName: 24, bytes: 128 };

export interface Attached {
  readonly name: string;
  /** For example "attached eth0 ingress ananta_wire". */
  readonly line: string;
  /** The same with handle and priority; null at a tcx hook. */
  readonly filterLine: string | null;
  readonly id: number;
  /** Names of its maps by their ids. */
  readonly maps: ReadonlyMap<number, string>;
}

const json = (program: string, ...words: readonly string[]): unknown =>
  JSON.parse(execFileSync(program, ["-j", ...words], { encoding: "utf8" }));

/** Fills `info`, closes the descriptor, and returns the name at this offset. */
function nameIn(fd: number, info: Buffer, at: number): string {
  checked("bpf_obj_get_info_by_fd", infoOf(fd, info, Uint32Array.of(info.length)));
  close(fd);
  return info.toString("latin1", at, info.indexOf(0, at));
}

function attached(place: string, id: number, filter: string | null): Attached {
  const [info, mapIds] = [Buffer.alloc(INFO.bytes), new Uint32Array(new ArrayBuffer(IDS_MAX * 4))];
  info.writeUInt32LE(IDS_MAX, INFO.mapCount);
  info.writeBigUInt64LE(koffi.address(mapIds), INFO.mapIds);
  const name = nameIn(programOfId(id), info, INFO.programName);
  const maps = [...mapIds.subarray(0, info.readUInt32LE(INFO.mapCount))].map(
    (map) => [map, nameIn(mapOfId(map), Buffer.alloc(INFO.bytes), INFO.mapName)] as const,
  );
  const filterLine = filter === null ? null : `filter ${place} ${name} ${filter}`;
  return { name, line: `attached ${place} ${name}`, filterLine, id, maps: new Map(maps) };
}

interface Filter {
  readonly pref: number;
  readonly options?: { readonly handle: string; readonly prog: { readonly id: number } };
}

/** Programs at both kinds of tc hooks of these interfaces. */
export function programsAt(names: readonly string[]): readonly Attached[] {
  const links = json("ip", "link") as readonly { readonly ifname: string; readonly ifindex: number }[];
  return links
    .filter(({ ifname }) => names.includes(ifname))
    .flatMap(({ ifname, ifindex }) =>
      Object.entries(TCX_TYPES).flatMap(([direction, type]) => {
        const place = `${ifname} ${direction}`;
        const [ids, count] = [new Uint32Array(IDS_MAX), Uint32Array.of(IDS_MAX)];
        const hasTcx = queryPrograms(ifindex, type, 0, null, ids, count) >= 0;
        const filters = json("tc", "filter", "show", "dev", ifname, direction) as readonly Filter[];
        return [
          ...Array.from(ids.subarray(0, hasTcx ? count[0] : 0), (id) => attached(place, id, null)),
          ...filters.flatMap(({ pref, options }) =>
            options ? attached(place, options.prog.id, `handle ${options.handle} priority ${pref}`) : [],
          ),
        ];
      }),
    );
}

type Chain = Readonly<Partial<Record<"family" | "table" | "name" | "type" | "hook" | "prio", string | number>>>;

/** One line for each chain in Ananta's tables, such as "chain inet ananta leaving filter postrouting 99". */
export function chainLines(): readonly string[] {
  const { nftables } = json("nft", "list", "chains") as { nftables: readonly { readonly chain?: Chain }[] };
  return nftables.flatMap(({ chain: { family, table, name, type, hook, prio } = {} }) =>
    String(table).startsWith("ananta") ? ["chain", family, table, name, type, hook, prio].join(" ").trim() : [],
  );
}
