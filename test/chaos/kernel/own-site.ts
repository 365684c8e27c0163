/** Gives the site a prefix of its own, so that the lab can run beside it. Import it first. */
import { fileURLToPath } from "node:url";

process.env["LAB_SITE"] = `kernelchaos${process.env["LAB_SITE"] ?? ""}`;
// The lab finds the build from the root of the package. This file runs from dist/test/chaos/kernel/.
process.chdir(fileURLToPath(new URL("../../../..", import.meta.url)));
