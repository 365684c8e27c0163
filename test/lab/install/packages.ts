/** Packages of the present sources and of releases, made by `npm run package` at their first use. */
import { readFileSync } from "node:fs";
import type { Release } from "../../released/releases.js";
import { shell } from "../site/commands.js";
import { inFolder } from "../site/plan.js";
import type { System } from "./system.js";

const BUILD_SECONDS = 600;

/** Version of the present sources. */
export const VERSION = (JSON.parse(readFileSync("package.json", "utf8")) as { version: string }).version;

/** `script` prints the path of the package as its last line. */
function madeBy(script: string): () => Promise<string> {
  const make = async (): Promise<string> =>
    (await shell(`'${process.execPath}' ${script}`, BUILD_SECONDS)).trim().split("\n").at(-1) ?? "";
  let path: Promise<string> | null = null;
  return () => (path ??= make());
}

const made = (format: "deb" | "tar", revision: number): (() => Promise<string>) =>
  madeBy(`scripts/package.mjs --fast --format ${format} --revision ${revision} --out '${inFolder("packages")}'`);

export const debianPackage = made("deb", 1);
export const newerDebianPackage = made("deb", 2);
export const archive = made("tar", 1);
/** Compressed, as users get it. The others are not, to save time. */
export const compressedDebianPackage = madeBy(`scripts/package.mjs --format deb --out '${inFolder("compressed")}'`);
export const releasedPackage = ({ commit }: Release): (() => Promise<string>) =>
  madeBy(`scripts/old-commit.mjs ${commit} --deb`);

export const install = async (system: System, file = debianPackage): Promise<string> =>
  system.run(`dpkg -i ${system.receive(await file())}`);
