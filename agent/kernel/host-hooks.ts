/** Keeps the programs of one object at tc hooks, in front of those of other software. They outlive this process. */
import { interfaceIndex, interfaceNames } from "./network/interfaces.js";
import type { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { type Direction, HOOK_KINDS, type HookKind, type PositionAtHook, TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { close } from "../../lib/linux/system.js";

/** Programs of one object that are attached to interfaces. */
export interface ProgramFamily {
  /** Handle of their classic filters, see `TcHook`. One hook has at most one program of a family. */
  readonly handle: number;
  /** The hook of each program, by its name. */
  readonly directions: Readonly<Record<string, Direction>>;
}

export interface HookReconcilerOptions {
  readonly family: ProgramFamily;
  readonly hooks: HookKind;
  /** The loaded object. The reconciler closes it. */
  readonly object: BpfObject;
  /** Loads the object again, with the same maps. */
  readonly reload: () => BpfObject;
}

export class HookReconciler {
  readonly #options: HookReconcilerOptions;
  /** Names of the programs that this process has attached, by interface index. */
  readonly #attached = new Map<number, Set<string>>();
  #object: BpfObject;

  constructor(options: HookReconcilerOptions) {
    this.#options = options;
    this.#object = options.object;
  }

  /** Indexes of the interfaces at which this process has attached programs. */
  get interfaces(): readonly number[] {
    return [...this.#attached.keys()];
  }

  program(name: string): number {
    return this.#object.program(name);
  }

  /**
   * Attaches the program first at its hook, replacing others of the family. Returns its position before the call;
   * "first" for a new attachment. May be called again at any time, also after it has thrown.
   */
  keep(index: number, name: string): PositionAtHook {
    const { family, hooks } = this.#options;
    const direction = family.directions[name]!; // callers name programs of the family
    const hook = new TcHook(index, direction, hooks, family.handle);
    const names = this.#attached.get(index) ?? new Set();
    const position = names.has(name) ? hook.positionOf(name) : null;
    if (position === "first") return position;
    if (position === "behind") this.#reload(); // an attached program can neither be moved nor be attached twice
    hook.attach(this.#object.program(name), name);
    this.#attached.set(index, names.add(name));
    for (const { hook: other, name: otherName } of hooksOf(family, index)) {
      if (family.directions[otherName] !== direction || (otherName === name && other.kind === hooks)) continue;
      other.detach(otherName);
      if (otherName !== name) names.delete(otherName);
    }
    return position ?? "first";
  }

  detach(index: number): void {
    this.#attached.delete(index);
    detachFamily(this.#options.family, index);
  }

  close(): void {
    this.#object.close();
    this.#options.object.close();
  }

  #reload(): void {
    const before = this.#object;
    this.#object = this.#options.reload();
    if (before !== this.#options.object) before.close(); // the first object owns the maps' descriptors
  }
}

/** Descriptors of the maps of the family's programs at these interfaces, by name. A program has only those it uses. */
export function attachedMaps(family: ProgramFamily, indexes: readonly number[]): ReadonlyMap<string, number> {
  const maps = new Map<string, number>();
  const programs = new Set<string>();
  for (const index of indexes)
    for (const { hook, name } of hooksOf(family, index).filter((each) => !programs.has(each.name)))
      for (const [map, fd] of hook.mapsOf(name)) {
        programs.add(name);
        if (maps.has(map)) close(fd);
        else maps.set(map, fd);
      }
  return maps;
}

/** Detaches the family's programs from all matching interfaces. Returns the names of the interfaces that had any. */
export const removeFamily = (family: ProgramFamily, isMeant: (interfaceName: string) => boolean): readonly string[] =>
  interfaceNames().filter((name) => isMeant(name) && detachFamily(family, interfaceIndex(name)));

const detachFamily = (family: ProgramFamily, index: number): boolean =>
  hooksOf(family, index).filter(({ hook, name }) => hook.detach(name)).length > 0;

const hooksOf = ({ handle, directions }: ProgramFamily, index: number): readonly { hook: TcHook; name: string }[] =>
  Object.entries(directions).flatMap(([name, direction]) =>
    HOOK_KINDS.map((kind) => ({ hook: new TcHook(index, direction, kind, handle), name })),
  );
