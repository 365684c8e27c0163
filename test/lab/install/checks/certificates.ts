/** Sites whose certificates live for two minutes. */
import { X509Certificate } from "node:crypto";
import { type Check, expect } from "../../checks/check.js";
import { sleep, until } from "../../site/commands.js";
import { SYSTEMS, WEB1, WEB3 } from "../lan.js";
import { Load } from "../load.js";
import { given, untilServedBy } from "../sites.js";
import { CERTIFICATE_SECONDS } from "../states.js";
import type { System } from "../system.js";

const LOAD_MS = 10 * 60_000;
const LOOK_EVERY_MS = 15_000;
/** A busy machine causes elections. They end long before the next renewal could mend a refused certificate. */
const ELECTION_SECONDS = 20;

/** Returns the ends of the lives of a server's own certificates, in ms since 1970. */
async function expiriesOn(system: System): Promise<readonly number[]> {
  const text = await system.run("find /etc/ananta /var/lib/ananta -name '*.pem' -o -name '*.crt' | xargs cat");
  const all = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  const own = all.map((pem) => new X509Certificate(pem)).filter(({ ca }) => !ca);
  expect(own.length > 0, `${system.name} has no certificates`);
  return own.map(({ validTo }) => Date.parse(validTo));
}

export const renewalUnderLoad: Check = {
  title: "With certificates that live for two minutes, ten minutes of load have no failed request",
  async run() {
    await given("short certificates");
    const load = await Load.begin();
    let leastSeconds = Infinity;
    for (const endMs = performance.now() + LOAD_MS; performance.now() < endMs;) {
      await sleep(LOOK_EVERY_MS);
      // Packets also flow without Managers, so the requests alone would not show a certificate that has expired.
      for (const system of SYSTEMS)
        for (const expiryMs of await expiriesOn(system)) {
          const seconds = Math.round((expiryMs - Date.now()) / 1_000);
          expect(seconds > 0 && seconds <= CERTIFICATE_SECONDS, `a certificate of ${system.name} has ${seconds} s`);
          leastSeconds = Math.min(leastSeconds, seconds);
        }
      await until("a healthy site", ELECTION_SECONDS, () => WEB1.run("ananta status"));
    }
    return `${(await load.endWithoutFailure()).summary}; each certificate had at least ${leastSeconds} s left`;
  },
};

const offForLonger = (who: string, systems: readonly System[]): Check => ({
  title: `${who} off for longer than certificates live, and gets new ones at its boot`,
  async run() {
    await given("short certificates");
    await Promise.all(systems.map((system) => system.switchOff()));
    await sleep((CERTIFICATE_SECONDS + 5) * 1_000);
    const startMs = performance.now();
    await Promise.all(systems.map((system) => system.boot()));
    await untilServedBy(SYSTEMS);
    const tookMs = Math.round(performance.now() - startMs);
    for (const system of systems) await system.run("ananta get vips");
    return `healthy after ${tookMs} ms`;
  },
});

export const longAbsences = [offForLonger("A server is", [WEB3]), offForLonger("The whole site is", SYSTEMS)];
