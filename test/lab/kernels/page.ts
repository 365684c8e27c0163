/** docs/reference/site-file.md with the guest as `lb1`. It runs the page's commands as they are, with systemd. */
import { cpSync } from "node:fs";
import { join } from "node:path";
import type { Check } from "../checks/check.js";
import { followPage, type PageServer } from "../checks/real-servers.js";
import { on } from "../site/commands.js";
import type { Nic, Guest } from "./guest.js";

export const PAGE_NIC: Nic = { name: "lb1", queues: 1 };

export function pageCheck(guest: Guest): Check {
  const lb1: PageServer = {
    async plugInto(namespace) {
      await on("router", `ip link set ${PAGE_NIC.name} netns ${namespace}`);
      await guest.run(`ip link set lo up; ip link set ${PAGE_NIC.name} name eth0`);
    },
    async receive(folder) {
      cpSync(folder, join(guest.share, "etc"), { recursive: true });
      await guest.run("cp -r /share/etc /");
    },
    run: (script) => guest.run(script),
  };
  return {
    title:
      "docs/reference/site-file.md, word for word, with the guest as MUX: curl reaches nginx, which sees the client",
    run: () => followPage(lb1),
  };
}
