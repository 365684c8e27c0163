/** A guest with 512 MB of memory is Manager, MUX and backend of a site. */
import { type Check, expect } from "../checks/check.js";
import { debianKernel, type Series } from "./debian-kernel.js";
import { Guest } from "./guest.js";
import { makeRouterAndClient } from "./layouts.js";
import { NIC, expectServed, startAllRoles } from "./one-server.js";
import { expectVlanServed } from "./vlan.js";

const MEGABYTES = 512;
/** Memory in MiB that must be left for the service. */
const AVAILABLE_MIN = 100;

async function start(series: Series): Promise<Guest> {
  await makeRouterAndClient();
  const guest = await Guest.boot(await debianKernel(series), [{ name: NIC, queues: 1 }], MEGABYTES);
  await startAllRoles(guest);
  return guest;
}

async function expectRoom(guest: Guest): Promise<string> {
  await expectServed(200);
  const memory = await guest.run("cat /proc/meminfo /proc/vmstat");
  const availableMib = Math.round(Number(/^MemAvailable: +(\d+)/m.exec(memory)?.[1]) / 1_024);
  return expect(
    /^oom_kill 0$/m.test(memory) && availableMib >= AVAILABLE_MIN,
    `${availableMib} MiB are still available after 200 connections`,
  );
}

/** They share a guest of their own, while no other one runs. */
export function smallMachine(series: Series): readonly Check[] {
  let guest: Promise<Guest> | undefined;
  const check = (what: string, run: (started: Guest) => Promise<string>): Check => ({
    title: `a server with ${MEGABYTES} MB ${what}`,
    run: () => (guest ??= start(series)).then(run),
  });
  return [check("has all three roles", expectRoom), check("serves a DMZ on a VLAN", expectVlanServed)];
}
