/**
 * Copy of a store's files, made of hard links in a folder inside the store's own. LevelDB changes no file of an earlier
 * run, so the copy stays as it is, and uses no space until LevelDB deletes the originals.
 *
 *     opening-TIME-ID   the store is being opened, or that was interrupted
 *     damaged-TIME-ID   the store was damaged. Only an operator removes this copy
 */
import { randomBytes } from "node:crypto";
import { copyFile, link, mkdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { ifAbsent, systemCode } from "../file-errors.js";
import { syncFolder } from "../write-atomically.js";
import { isPartOfStore } from "./store-files.js";

const OPENING = "opening-";
const DAMAGED = "damaged-";

export class StoreCopy {
  readonly #folder: string;
  readonly #suffix: string;
  #isKept = false;

  private constructor(folder: string, suffix: string) {
    this.#folder = folder;
    this.#suffix = suffix;
  }

  /** Copies the store in `folder`. `names` are the names of the files in that folder. */
  static async make(folder: string, names: readonly string[]): Promise<StoreCopy> {
    const time = new Date().toISOString().replaceAll(/[-:]/g, "");
    const copy = new StoreCopy(folder, `${time}-${randomBytes(2).toString("hex")}`);
    await mkdir(copy.path);
    try {
      // If another process has the store open, files may vanish. LevelDB's lock then makes this attempt fail.
      for (const name of names.filter(isPartOfStore))
        await linkOrCopy(join(folder, name), join(copy.path, name)).catch(ifAbsent(undefined));
    } catch (caught) {
      await copy.discard();
      throw caught;
    }
    return copy;
  }

  /** Copies that interrupted attempts to open the store have left, the oldest first. */
  static leftIn(folder: string, names: readonly string[]): readonly StoreCopy[] {
    const left = names.filter((name) => name.startsWith(OPENING)).sort();
    return left.map((name) => new StoreCopy(folder, name.slice(OPENING.length)));
  }

  get path(): string {
    return join(this.#folder, (this.#isKept ? DAMAGED : OPENING) + this.#suffix);
  }

  /** Durably restores a file from the copy to the store as `newName`. The copy is unchanged, so this is repeatable. */
  async putBack(name: string, newName: string): Promise<void> {
    await linkOrCopy(join(this.path, name), join(this.#folder, newName));
    await syncFolder(join(this.#folder, newName)); // syncs a file, too
    await syncFolder(this.#folder);
  }

  /** Makes the copy permanent. Returns false if it already was. */
  async keep(): Promise<boolean> {
    if (this.#isKept) return false;
    await syncFolder(this.path);
    await rename(this.path, join(this.#folder, DAMAGED + this.#suffix));
    this.#isKept = true;
    await syncFolder(this.#folder);
    return true;
  }

  /** Deletes the copy, unless it is kept. Never rejects: leftover files only use space until the next start. */
  async discard(): Promise<void> {
    if (!this.#isKept) await rm(this.path, { recursive: true, force: true }).catch(() => undefined);
  }
}

/** Hard-links a file, or copies it where links fail: on some file systems, and for a file of another user. */
async function linkOrCopy(from: string, to: string): Promise<void> {
  try {
    await link(from, to);
  } catch (caught) {
    if (!["EPERM", "ENOTSUP", "ENOSYS", "EXDEV"].includes(systemCode(caught) ?? "")) throw caught;
    await copyFile(from, to);
  }
}
