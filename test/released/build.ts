/** Access to the files and modules of a build, from which the lines of its interface are made. */
import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";

/** A checkout with its dist/. Of several paths, the first that exists counts: releases have other folders. */
export class Build {
  readonly folder: string;
  readonly require: NodeJS.Require;

  constructor(folder: string) {
    this.folder = folder;
    this.require = createRequire(join(folder, "package.json"));
  }

  #find(paths: readonly string[]): string | undefined {
    return paths.map((path) => join(this.folder, path)).find(existsSync);
  }

  text(...paths: readonly string[]): string {
    const path = this.#find(paths);
    return path === undefined ? "" : readFileSync(path, "utf8");
  }

  async module<Exports>(...paths: readonly string[]): Promise<Partial<Exports>> {
    const path = this.#find(paths);
    return path === undefined ? {} : ((await import(pathToFileURL(path).href)) as Exports);
  }
}

export const captures = (text: string, pattern: RegExp): readonly string[] =>
  [...text.matchAll(pattern)].map(([, captured = ""]) => captured);
export const labelled = (label: string, names: readonly (string | number)[]): readonly string[] =>
  names.map((name) => `${label} ${name}`);
