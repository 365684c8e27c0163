// The two formats of the packages. Each function borrows the folder `tree`, works in the folder `work` on the same file
// system, and returns the path of the file that it has made there.
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, readFileSync, renameSync, rmSync, statSync, symlinkSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { gzipSync } from "node:zlib";
import { SetupError } from "../setup.mjs";
import { pagePath } from "./manual.mjs";
import { glibcOf } from "./runtime.mjs";
import { filesUnder, manifest, packagingText, serverScript, write } from "./tree.mjs";

/** Debian's names of the processors that Node.js names otherwise. */
export const debianName = (arch) => ({ x64: "amd64", ppc64: "ppc64el" })[arch] ?? arch;
/** Place of the tree on a Debian server. */
const HOME = "usr/lib/ananta/package";
const DOCS = "usr/share/doc/ananta";
/** Debian requires an address. The project has none, and the domain .invalid says so (RFC 2606). */
const MAINTAINER = "The Ananta authors <maintainers@ananta.invalid>";

/** Links of the Debian package, with their targets. */
const LINKS = {
  ...Object.fromEntries(
    Object.keys(manifest.bin).map((name) => [`usr/bin/${name}`, `usr/lib/ananta/current/bin/${name}`]),
  ),
  "usr/share/bash-completion/completions/ananta": `${HOME}/completion/bash`,
  "usr/share/zsh/vendor-completions/_ananta": `${HOME}/completion/zsh`,
  "usr/share/fish/vendor_completions.d/ananta.fish": `${HOME}/completion/fish`,
  ...Object.fromEntries(
    ["README.md", "CHANGELOG.md", "docs", "examples"].map((name) => [`${DOCS}/${name}`, `${HOME}/${name}`]),
  ),
};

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
Maintainer: ${MAINTAINER}
Installed-Size: ${files.reduce((sum, file) => sum + Math.ceil(statSync(file).size / 1_024), 0)}
Depends: libc6 (>= ${glibcOf(native)}), libstdc++6, libgcc-s1, libatomic1, iproute2, libbpf1 | libbpf0
Recommends: nftables
Section: net
Priority: optional
Description: layer-4 load balancer and source NAT
 Ananta spreads the connections to an address over the backends behind it,
 and survives the loss of a server. Begin with "ananta init".
`;
}

/** Debian's changelog has one entry, for this package. Like dpkg-deb, it takes its time from SOURCE_DATE_EPOCH. */
function debianChangelog(version) {
  const date = new Date(Number(process.env.SOURCE_DATE_EPOCH) * 1_000 || Date.now());
  return `ananta (${version}) unstable; urgency=medium

  * Package of Ananta ${manifest.version}. Its changes are in changelog.gz.

 -- ${MAINTAINER}  ${date.toUTCString().replace("GMT", "+0000")}
`;
}

/** Writes the files that Debian's policy wants outside the tree, under its names and with its compression. */
function writeDebianFiles(top, tree, version) {
  const read = (path) => readFileSync(join(tree, path), "utf8");
  const compress = (path, text) => write(join(top, `${path}.gz`), gzipSync(text, { level: 9 }));
  for (const page of Object.keys(manifest.bin).map(pagePath)) compress(`usr/share/${page}`, read(page));
  compress(`${DOCS}/changelog`, read("CHANGELOG.md"));
  compress(`${DOCS}/changelog.Debian`, debianChangelog(version));
  write(join(top, DOCS, "copyright"), `${packagingText("debian/copyright")}\n${read("LICENSE-MIT")}`);
  write(join(top, "usr/share/lintian/overrides/ananta"), packagingText("debian/lintian-overrides"));
}

function deb({ tree, work, version, arch, isFast }) {
  const top = join(work, "deb");
  const file = join(work, `ananta_${version}_${debianName(arch)}.deb`);
  for (const [link, target] of Object.entries(LINKS)) {
    mkdirSync(dirname(join(top, link)), { recursive: true });
    symlinkSync(relative(dirname(link), target), join(top, link));
  }
  writeDebianFiles(top, tree, version);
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
