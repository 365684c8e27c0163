// The two formats of the packages. Each function borrows the folder `tree`, works in the folder `work` on the same file
// system, and returns the path of the file that it has made there.
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, readFileSync, renameSync, rmSync, statSync, symlinkSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { SetupError } from "../setup.mjs";
import { pagePath } from "./manual.mjs";
import { glibcOf } from "./runtime.mjs";
import { filesUnder, manifest, serverScript, write } from "./tree.mjs";

/** Debian's names of the processors that Node.js names otherwise. */
export const debianName = (arch) => ({ x64: "amd64", ppc64: "ppc64el" })[arch] ?? arch;
/** Place of the tree on a Debian server. */
const HOME = "usr/lib/ananta/package";

/** Links of the Debian package, with their targets. */
const LINKS = {
  ...Object.fromEntries(
    Object.keys(manifest.bin).map((name) => [`usr/bin/${name}`, `usr/lib/ananta/current/bin/${name}`]),
  ),
  ...Object.fromEntries(
    Object.keys(manifest.bin).map((name) => [`usr/share/${pagePath(name)}`, `${HOME}/${pagePath(name)}`]),
  ),
  "usr/share/bash-completion/completions/ananta": `${HOME}/completion/bash`,
  "usr/share/zsh/vendor-completions/_ananta": `${HOME}/completion/zsh`,
  "usr/share/fish/vendor_completions.d/ananta.fish": `${HOME}/completion/fish`,
  ...Object.fromEntries(
    ["README.md", "CHANGELOG.md", "docs", "examples"].map((name) => [
      `usr/share/doc/ananta/${name}`,
      `${HOME}/${name}`,
    ]),
  ),
};

const COPYRIGHT = `Ananta is under the Apache License 2.0: /${HOME}/LICENSE
Its BPF programs are under the MIT licence or the GPL 2.0: /${HOME}/LICENSE-MIT
The software that comes with it: /${HOME}/LICENSE-THIRD-PARTY
`;

export function run(program, args) {
  try {
    execFileSync(program, args, { stdio: ["ignore", "ignore", "inherit"] });
  } catch (error) {
    if (error.code !== "ENOENT") throw new SetupError(`${program} has failed; its messages are above`);
    throw new SetupError(`${program} is missing; install it, or choose another package with --format`);
  }
}

/** Runs `action` while the tree lies at `place`. */
export function withTreeAt(place, tree, action) {
  mkdirSync(dirname(place), { recursive: true });
  renameSync(tree, place);
  action();
  renameSync(place, tree);
}

function control(version, arch, files) {
  const native = files.filter((file) => /[./]node$/.test(file));
  return `Package: ananta
Version: ${version}
Architecture: ${debianName(arch)}
Maintainer: The Ananta authors
Installed-Size: ${files.reduce((sum, file) => sum + Math.ceil(statSync(file).size / 1_024), 0)}
Depends: libc6 (>= ${glibcOf(native)}), libstdc++6, libgcc-s1, iproute2, libbpf1 | libbpf0
Recommends: nftables
Section: net
Priority: optional
Description: layer-4 load balancer and source NAT
 Ananta spreads the connections to an address over the backends behind it,
 and survives the loss of a server. Begin with "ananta init".
`;
}

function deb({ tree, work, version, arch, isFast }) {
  const top = join(work, "deb");
  const file = join(work, `ananta_${version}_${debianName(arch)}.deb`);
  for (const [link, target] of Object.entries(LINKS)) {
    mkdirSync(dirname(join(top, link)), { recursive: true });
    symlinkSync(relative(dirname(link), target), join(top, link));
  }
  write(join(top, "usr/share/doc/ananta/copyright"), COPYRIGHT);
  withTreeAt(join(top, HOME), tree, () => {
    const files = filesUnder(top, { withPackages: true });
    const sum = (path) => `${createHash("md5").update(readFileSync(path)).digest("hex")}  ${relative(top, path)}\n`;
    write(join(top, "DEBIAN", "md5sums"), files.map(sum).join(""));
    write(join(top, "DEBIAN", "control"), control(version, arch, files));
    for (const name of ["preinst", "postinst", "prerm", "postrm"])
      write(join(top, "DEBIAN", name), serverScript(`debian/${name}`), 0o755);
    run("dpkg-deb", ["--root-owner-group", ...(isFast ? ["-Znone"] : ["-Zgzip", "-z6"]), "--build", top, file]);
  });
  return file;
}

function tar({ tree, work, version, arch, isFast }) {
  const name = `ananta-${version}-linux-${debianName(arch)}`;
  const file = join(work, `${name}.tar.gz`);
  const options = ["--owner=0", "--group=0", "--sort=name", `--use-compress-program=gzip -n ${isFast ? "-1" : "-6"}`];
  write(join(tree, "install.sh"), serverScript("install.sh"), 0o755);
  withTreeAt(join(work, name), tree, () => run("tar", [...options, "-cf", file, "-C", work, name]));
  rmSync(join(tree, "install.sh"));
  return file;
}

export const FORMATS = { deb, tar };
