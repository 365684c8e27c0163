/** Reads the layouts of C structs and the order of constants from a compiled BPF object, without loading it. */
import { readFileSync } from "node:fs";

export interface BpfObjectFacts {
  /** Offsets of fields in bytes, by name of the struct. */
  readonly structs: ReadonlyMap<string, Readonly<Record<string, number>> & { readonly size: number }>;
  /** `const volatile` variables in the order in which the loader sets them. */
  readonly constants: readonly { readonly name: string; readonly words: number }[];
  /** Digest of the sources from which it was compiled. */
  readonly digest: string;
}

export interface Section {
  readonly name: string;
  readonly view: DataView;
  readonly link: number;
}

export function readBpfObject(path: string): BpfObjectFacts {
  const all = sections(readFileSync(path));
  const named = (name: string): Section => {
    const found = all.find((section) => section.name === name);
    if (found === undefined) throw new Error(`${path} has no section ${name}`);
    return found;
  };
  const digest = named(".debug_sources").view;
  return {
    structs: structsOf(named(".BTF").view),
    constants: constantsOf(all, named(".symtab")),
    digest: Buffer.from(digest.buffer, digest.byteOffset, digest.byteLength).toString("latin1"),
  };
}

/** ELF, 64 bits, little-endian. */
export function sections(file: Buffer): readonly Section[] {
  const view = new DataView(file.buffer, file.byteOffset, file.length);
  const start = Number(view.getBigUint64(40, true));
  const [count, namesIndex] = [view.getUint16(60, true), view.getUint16(62, true)];
  const header = (index: number): { nameAt: number; view: DataView; link: number } => {
    const at = start + index * 64;
    const [offset, size] = [Number(view.getBigUint64(at + 24, true)), Number(view.getBigUint64(at + 32, true))];
    const isEmpty = view.getUint32(at + 4, true) === 8; // SHT_NOBITS
    const bytes = new DataView(file.buffer, file.byteOffset + (isEmpty ? 0 : offset), isEmpty ? 0 : size);
    return { nameAt: view.getUint32(at, true), view: bytes, link: view.getUint32(at + 40, true) };
  };
  const names = header(namesIndex).view;
  return Array.from({ length: count }, (_, index) => {
    const { nameAt, ...section } = header(index);
    return { name: text(names, nameAt), ...section };
  });
}

export const text = (view: DataView, at: number): string => {
  let end = at;
  while (view.getUint8(end) !== 0) end++;
  return Buffer.from(view.buffer, view.byteOffset + at, end - at).toString("latin1");
};

function constantsOf(all: readonly Section[], { view, link }: Section): BpfObjectFacts["constants"] {
  const rodata = all.findIndex(({ name }) => name === ".rodata");
  const names = all[link]!.view;
  const found: { name: string; at: number; words: number }[] = [];
  for (let at = 0; at < view.byteLength; at += 24)
    if (view.getUint16(at + 6, true) === rodata && (view.getUint8(at + 4) & 15) === 1)
      found.push({
        name: text(names, view.getUint32(at, true)),
        at: Number(view.getBigUint64(at + 8, true)),
        words: Number(view.getBigUint64(at + 16, true)) / 4,
      });
  return found.sort((a, b) => a.at - b.at).map(({ name, words }) => ({ name, words }));
}

// Kinds of BTF types whose records are longer than 12 bytes. The extra bytes are per member, or once.
const STRUCT = 4;
const MORE: Readonly<Record<number, readonly [perMember: number, once: number]>> = {
  1: [0, 4],
  3: [0, 12],
  [STRUCT]: [12, 0],
  5: [12, 0],
  6: [8, 0],
  13: [8, 0],
  14: [0, 4],
  15: [12, 0],
  17: [0, 4],
  19: [12, 0],
};

function structsOf(btf: DataView): BpfObjectFacts["structs"] {
  const headerBytes = btf.getUint32(4, true);
  const [typesAt, typesBytes, namesAt] = [8, 12, 16].map((at) => btf.getUint32(at, true)) as [number, number, number];
  const name = (at: number): string => text(btf, headerBytes + namesAt + at);
  const structs = new Map<string, Readonly<Record<string, number>> & { readonly size: number }>();
  for (let at = headerBytes + typesAt; at < headerBytes + typesAt + typesBytes;) {
    const info = btf.getUint32(at + 4, true);
    const [kind, members] = [(info >>> 24) & 31, info & 0xffff];
    if (kind === STRUCT) {
      const fields: Record<string, number> & { size: number } = { size: btf.getUint32(at + 8, true) };
      for (let member = 0; member < members; member++) {
        const memberAt = at + 12 + member * 12;
        fields[name(btf.getUint32(memberAt, true))] = btf.getUint32(memberAt + 8, true) / 8;
      }
      structs.set(name(btf.getUint32(at, true)), fields);
    }
    const [perMember, once] = MORE[kind] ?? [0, 0];
    at += 12 + perMember * members + once;
  }
  return structs;
}
