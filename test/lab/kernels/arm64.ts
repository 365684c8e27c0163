/** A guest with arm64 installs the package that was built for it, and is Manager, MUX and backend of a site. */
import { type Check, expect } from "../checks/check.js";
import { arm64System, SOURCES } from "./arm64-system.js";
import { Guest, PATIENCE_SECONDS } from "./guest.js";
import { makeRouterAndClient } from "./layouts.js";
import { NIC, expectServed, startAllRoles } from "./one-server.js";

const MEGABYTES = 2_048;
const CONNECTIONS = 200;
/** Time limit in s of the steps that take minutes under emulation. */
const LONG_SECONDS = 4 * PATIENCE_SECONDS;

/** In the order in which they build on each other. */
export function arm64Checks(): readonly Check[] {
  let guest!: Guest; // the first check sets it
  return [
    {
      title: "the guest starts",
      async run() {
        const { kernel, system } = await arm64System();
        await makeRouterAndClient();
        guest = await Guest.boot(kernel, [{ name: NIC, queues: 1 }], MEGABYTES, system);
        const seen = await guest.run("ldconfig; echo $(uname -rm), Node.js $(node --version)");
        return expect(seen.includes("aarch64"), seen.trim());
      },
    },
    {
      title: "the kernel accepts every BPF program",
      run: () => guest.run(`node ${SOURCES}/dist/test/lab/kernels/load-programs.js`, LONG_SECONDS),
    },
    {
      title: "dpkg installs the package",
      async run() {
        await guest.run("dpkg -i --force-unsafe-io /root/ananta_*_arm64.deb", LONG_SECONDS);
        return guest.run("dpkg-query -Wf '${Version} for ${Architecture}' ananta");
      },
    },
    {
      title: "a server with all three roles serves a VIP",
      async run() {
        await startAllRoles(guest);
        await expectServed(CONNECTIONS);
        return `${CONNECTIONS} connections`;
      },
    },
  ];
}
