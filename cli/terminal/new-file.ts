/** Writes data to a new file, part by part as it arrives. */
import { basename, dirname } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import type { Disk } from "../../lib/runtime/env.js";

/** Rejects with ALREADY_EXISTS if a file or folder has this name. */
export async function expectNoFile(disk: Disk, path: string): Promise<void> {
  if ((await disk.list(dirname(path))).includes(basename(path)))
    throw new AnantaError("ALREADY_EXISTS", `${path} exists already; nothing was written`);
}

/** Resolves with the length of the file. After an error there is no file. Rejects with ALREADY_EXISTS. */
export async function writeNewFile(
  disk: Disk,
  path: string,
  parts: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
): Promise<number> {
  await expectNoFile(disk, path);
  const file = await disk.openFile(path);
  try {
    let at = 0;
    for await (const part of parts) {
      await file.writeAt(at, part);
      at += part.length;
    }
    await file.close();
    return at;
  } catch (caught) {
    await file.close().catch(() => undefined);
    await disk.remove(path).catch(() => undefined);
    throw caught;
  }
}
