/** Runs the user's editor on a temporary file. */
import { spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import { failed } from "../certs/files.js";
import type { Draft, Shell } from "./shell.js";

/** The system's default editor on Debian, where vi may not be installed. */
const DEBIAN_EDITOR = "/usr/bin/editor";

export async function runEditor(variables: Shell["variables"], name: string, text: string): Promise<Draft> {
  const editor = variables["VISUAL"] || variables["EDITOR"] || (existsSync(DEBIAN_EDITOR) ? DEBIAN_EDITOR : "vi");
  // mkdtemp creates the folder with mode 0700, so other users cannot read the draft.
  const folder = await mkdtemp(join(tmpdir(), "ananta-edit-")).catch((caught: unknown) =>
    Promise.reject(failed("write to", tmpdir(), caught)),
  );
  const draft = { path: join(folder, name), discard: () => rm(folder, { recursive: true, force: true }) };
  await writeFile(draft.path, text);
  const hasSucceeded = await new Promise<boolean>((resolve) => {
    // As in git, the variable is a command for the shell, such as "code --wait".
    spawn("sh", ["-c", `${editor} "$1"`, "sh", draft.path], { stdio: "inherit" })
      .on("error", () => resolve(false))
      .on("exit", (code) => resolve(code === 0));
  });
  if (hasSucceeded) return draft;
  const message = `the editor "${editor}" has failed, and nothing was changed; set EDITOR to another one`;
  await draft.discard();
  throw new AnantaError("FAILED_PRECONDITION", message);
}
