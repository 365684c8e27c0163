// The Node.js that the packages bring: its program, its licence, and what it needs of a server.
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { dirname, join } from "node:path";
import { SetupError } from "../setup.mjs";

/** Libraries of the C library and of GCC. The Debian package depends on them. */
const BASE_LIBRARY = /^(linux-vdso|ld-linux.*|libc|libm|libdl|libpthread|librt|libstdc\+\+|libgcc_s|libatomic)\.so\./;
/** Places of the licence, seen from the folder of the program: in the archives of nodejs.org, and in packages. */
const LICENCES = ["../LICENSE", "../share/doc/nodejs/LICENSE", "../share/doc/node/LICENSE"];
const REMEDY = "unpack a Linux archive of nodejs.org, and name its bin/node with --runtime";

const isOlder = (version, than) => version.localeCompare(than, "en", { numeric: true }) < 0;

/** Returns the libraries in the output of `ldd` that a bare server lacks. */
const foreignLibraries = (listing) =>
  [...listing.matchAll(/^\s*(?:\S*\/)?(\S+\.so\S*)/gm)]
    .map(([, name]) => name)
    .filter((name) => !BASE_LIBRARY.test(name));

/** Returns the path of the licence that belongs to this Node.js program, or undefined. */
export const licenceOf = (program) =>
  LICENCES.map((place) => join(dirname(program), place)).find((file) => existsSync(file));

/** Throws SetupError unless `path` is a Node.js of version `least` or later that runs on a bare server. */
export function examineRuntime(path, least) {
  const refuse = (problem) => new SetupError(`${path} ${problem}; ${REMEDY}`);
  const { stdout } = spawnSync(path, ["-p", "`${process.version} ${process.arch} ${process.execPath}`"], {
    encoding: "utf8",
  });
  const [, version, arch, execPath] = /^v(\S+) (\S+) (.+)\n$/.exec(stdout ?? "") ?? [];
  if (version === undefined) throw refuse("is no Node.js that runs on this machine");
  if (isOlder(version, least)) throw refuse(`is Node.js ${version}, and Ananta needs ${least}`);
  // npm has installed the native modules for this machine only.
  if (arch !== process.arch) throw refuse(`is for ${arch}, and this machine is ${process.arch}`);
  const program = realpathSync(execPath);
  const foreign = foreignLibraries(execFileSync("ldd", [program], { encoding: "utf8" }));
  if (foreign.length > 0) throw refuse(`needs ${foreign.join(", ")}, which a bare server lacks`);
  const licence = licenceOf(program);
  if (licence === undefined) throw refuse("has no file LICENSE beside its folder, and the packages must contain it");
  return { program, version, arch, licence };
}

/** Returns the oldest version of the GNU C library that has all symbols of these programs and native modules. */
export function glibcOf(files) {
  const versions = files.flatMap((file) => readFileSync(file, "latin1").match(/(?<=\0GLIBC_)2\.\d+/g) ?? []);
  return versions.reduce((newest, version) => (isOlder(newest, version) ? version : newest), "2.17");
}
