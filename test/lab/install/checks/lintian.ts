/** Debian's policy, as lintian checks it on this machine. */
import { expect } from "../../checks/check.js";
import { shell } from "../../site/commands.js";
import type { PageCheck } from "../guides/kit.js";
import { compressedDebianPackage } from "../packages.js";

/** With --show-overrides, the exit code would also count overridden errors, so the check reads the lines. */
const LINTIAN = "lintian --no-cfg --allow-root --fail-on none --show-overrides --tag-display-limit 0";
/** lintian reads some 4,000 files, which takes more than a minute on an idle machine. */
const LINTIAN_SECONDS = 600;

export const lintian: PageCheck = {
  title: "The Debian package passes lintian without errors",
  needs: ["lintian"],
  async run() {
    const lines = (await shell(`${LINTIAN} '${await compressedDebianPackage()}'`, LINTIAN_SECONDS)).split("\n");
    const found = (letter: string): readonly string[] => lines.filter((line) => line.startsWith(`${letter}: `));
    expect(found("E").length === 0, found("E").join("\n"));
    return `${found("W").length} warnings, ${found("O").length} overridden findings`;
  },
};
