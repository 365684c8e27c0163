/** Reads compiled BPF objects without loading them, with the functions of the build. */
import { readFileSync } from "node:fs";

export interface Section {
  readonly name: string;
  readonly view: DataView;
  readonly link: number;
}

interface LayoutScript {
  readonly sections: (file: Buffer) => readonly Section[];
  readonly text: (view: DataView, at: number) => string;
  readonly readLayouts: (path: string) => { readonly constants: Readonly<Record<string, number>> };
  readonly readMapFacts: (path: string) => ReadonlyMap<string, readonly string[]>;
}

const script = new URL("../../scripts/bpf-layouts.mjs", import.meta.url).href;
export const { sections, text, readLayouts, readMapFacts } = (await import(script)) as LayoutScript;

/** Returns the digest of the sources from which an object was compiled. */
export function digestOf(path: string): string {
  const { view } = sections(readFileSync(path)).find(({ name }) => name === ".debug_sources")!;
  return Buffer.from(view.buffer, view.byteOffset, view.byteLength).toString("latin1");
}

/** Returns the number of words of each `volatile const` variable, in the order in which the loader sets them. */
export function constantWords(path: string): readonly number[] {
  const offsets = Object.values(readLayouts(path).constants); // the last one is the size of all
  return offsets.slice(1).map((end, index) => (end - offsets[index]!) / 4);
}

export interface ElfSymbol {
  readonly name: string;
  readonly isFunction: boolean;
  readonly section: number;
  readonly at: number;
  readonly size: number;
}

const SYMBOL_BYTES = 24;
const STT_FUNC = 2;

export function symbolsOf(all: readonly Section[]): readonly ElfSymbol[] {
  const { view, link } = all.find(({ name }) => name === ".symtab")!;
  return Array.from({ length: view.byteLength / SYMBOL_BYTES }, (_, index) => {
    const at = index * SYMBOL_BYTES;
    return {
      name: text(all[link]!.view, view.getUint32(at, true)),
      isFunction: (view.getUint8(at + 4) & 15) === STT_FUNC,
      section: view.getUint16(at + 6, true),
      at: view.getUint32(at + 8, true),
      size: view.getUint32(at + 16, true),
    };
  });
}
