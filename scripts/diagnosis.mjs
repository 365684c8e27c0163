// `npm run diagnosis [-- arguments]`: installs and builds what is missing, then runs test/lab/diagnosis.
import { join } from "node:path";
import { runNode } from "./child.mjs";
import { root, setupOrReport } from "./setup.mjs";
import { printUsage, wantsHelp } from "./usage.mjs";

if (wantsHelp(process.argv.slice(2))) printUsage("test", "lab", "diagnosis");
else if (await setupOrReport()) {
  const { code } = await runNode(join(root, "dist", "test", "lab", "diagnosis", "main.js"), process.argv.slice(2), {
    cwd: root,
    nodeArgs: ["--enable-source-maps"],
  });
  process.exitCode = code;
}
