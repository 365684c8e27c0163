// `npm run lab [-- arguments]`: installs and builds what is missing, then runs the site in network namespaces (test/lab/).
import { join } from "node:path";
import { runNode } from "./child.mjs";
import { root, setupOrReport } from "./setup.mjs";
import { printUsage, wantsHelp } from "./usage.mjs";

const args = process.argv.slice(2);
// The guests with other kernels are a program of their own.
const [folder, own] = args[0] === "kernels" ? [join("lab", "kernels"), args.slice(1)] : ["lab", args];

if (wantsHelp(args) && folder === "lab") printUsage("test", "lab");
else if (await setupOrReport()) {
  const { code } = await runNode(join(root, "dist", "test", folder, "main.js"), own, {
    cwd: root,
    nodeArgs: ["--enable-source-maps"],
  });
  process.exitCode = code;
}
