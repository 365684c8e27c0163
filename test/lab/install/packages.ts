/** Packages of the present sources, made by `npm run package` when a check first needs them. */
import { shell } from "../site/commands.js";
import { inFolder } from "../site/plan.js";
import type { System } from "./system.js";

const BUILD_SECONDS = 600;

function made(format: "deb" | "tar", revision: number): () => Promise<string> {
  const options = `--fast --format ${format} --revision ${revision} --out '${inFolder("packages")}'`;
  let path: Promise<string> | null = null;
  return () =>
    (path ??= shell(`'${process.execPath}' scripts/package.mjs ${options}`, BUILD_SECONDS).then((line) => line.trim()));
}

export const debianPackage = made("deb", 1);
export const newerDebianPackage = made("deb", 2);
export const archive = made("tar", 1);

export const install = async (system: System, file = debianPackage): Promise<string> =>
  system.run(`dpkg -i ${system.receive(await file())}`);
