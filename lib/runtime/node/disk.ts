/** Files and LevelDB stores below one data folder. Relative paths start there. */
import { chmod, type FileHandle, mkdir, open, readdir, rm, statfs } from "node:fs/promises";
import { dirname, resolve } from "node:path";
import type { Disk, DiskFile } from "../env.js";
import { ifAbsent, storageFailure, systemCode } from "./file-errors.js";
import { type DamageLog, openStore } from "./store/open-store.js";

/** Mode of new files. Snapshots contain a site key, and captures contain user data. */
const OWNER_ONLY = 0o600;
/** Mode of a store's folder. LevelDB makes its files world-readable, and a store may contain a key. */
const FOLDER_OWNER_ONLY = 0o700;

/** `log` gets the paths of the copies that are kept of damaged stores. */
export function createNodeDisk(dataFolder: string, log?: DamageLog): Disk {
  const at = (path: string): string => resolve(dataFolder, path);
  return {
    openStore: async (folder, check) => {
      await makeFolder(at(folder));
      await chmod(at(folder), FOLDER_OWNER_ONLY).catch(() => undefined); // a volume may belong to another user
      return openStore(at(folder), log, check);
    },
    openFile: (path, access) => (access === "read" ? openToRead(at(path)) : openFile(at(path))),
    makeFolder: (path) => makeFolder(at(path)),
    list: (folder) =>
      readdir(at(folder))
        .catch(ifAbsent([]))
        .catch(rethrow("list", at(folder))),
    remove: (path) => rm(at(path), { recursive: true, force: true }).catch(rethrow("remove", at(path))),
    freeBytes: (path) => freeBytes(at(path)),
  };
}

const openToRead = (path: string): Promise<DiskFile> =>
  open(path, "r").then((handle) => diskFile(path, handle), rethrow("open", path));

async function openFile(path: string): Promise<DiskFile> {
  try {
    await makeFolder(dirname(path));
    let handle: FileHandle;
    try {
      handle = await open(path, "r+");
    } catch (caught) {
      if (systemCode(caught) !== "ENOENT") throw caught;
      handle = await open(path, "wx+", OWNER_ONLY);
      await handle.datasync();
      await syncFolder(dirname(path));
    }
    return diskFile(path, handle);
  } catch (caught) {
    throw storageFailure("open", path, caught);
  }
}

function diskFile(path: string, handle: FileHandle): DiskFile {
  return {
    // Prefer the birth time: inode numbers are reused, and some file systems assign new ones at each mount.
    identity: () =>
      handle.stat({ bigint: true }).then(({ birthtimeNs, ino }) => String(birthtimeNs || ino), rethrow("read", path)),
    size: () => handle.stat().then(({ size }) => size, rethrow("read", path)),
    readAt: async (offset, byteCount) => {
      const bytes = new Uint8Array(byteCount);
      let done = 0;
      try {
        while (done < byteCount) {
          const { bytesRead } = await handle.read(bytes, done, byteCount - done, offset + done);
          if (bytesRead === 0) break;
          done += bytesRead;
        }
      } catch (caught) {
        throw storageFailure("read", path, caught);
      }
      return bytes.subarray(0, done);
    },
    writeAt: async (offset, bytes) => {
      try {
        for (let done = 0; done < bytes.length;) {
          const { bytesWritten } = await handle.write(bytes, done, bytes.length - done, offset + done);
          done += bytesWritten;
        }
      } catch (caught) {
        throw storageFailure("write", path, caught);
      }
    },
    sync: () => handle.datasync().catch(rethrow("sync", path)),
    close: () => handle.close().catch(rethrow("close", path)),
  };
}

/** Creates the folder and its parents, and makes the new folder entries durable. */
async function makeFolder(path: string): Promise<void> {
  try {
    const first = await mkdir(path, { recursive: true }); // topmost folder that was created
    if (first === undefined) return;
    for (let made = path; made.length >= first.length; made = dirname(made)) await syncFolder(dirname(made));
  } catch (caught) {
    throw storageFailure("make", path, caught);
  }
}

async function syncFolder(path: string): Promise<void> {
  const handle = await open(path, "r");
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

async function freeBytes(path: string): Promise<number> {
  try {
    const { bavail, bsize } = await statfs(path);
    return bavail * bsize;
  } catch (caught) {
    if (systemCode(caught) === "ENOENT" && dirname(path) !== path) return freeBytes(dirname(path));
    throw storageFailure("measure", path, caught);
  }
}

const rethrow =
  (what: string, path: string) =>
  (caught: unknown): never => {
    throw storageFailure(what, path, caught);
  };
