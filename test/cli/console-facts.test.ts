/** Rates and shares of members that the console computes from the answers of the Managers. */
import { describe, expect, test } from "vitest";
import { memberShares } from "../../cli/console/member-shares.js";
import { AnantaError } from "../../lib/core/errors.js";
import { SiteFacts } from "../../cli/console/site-facts.js";
import type { Client } from "../../lib/client/client.js";
import { Rates } from "../../cli/console/rates.js";
import { ananta } from "../../proto/gen/wire.js";
import { decoded } from "../kit/decoded.js";

test("rates come from two readings by the clock of the process", () => {
  let nowMs = 0;
  const rates = new Rates(() => nowMs);
  expect(rates.of("mux-1", 1_000, 500), "first reading").toBeNull();
  expect(rates.of("mux-1", 3_000, 2_500)).toBe(1_000);
  expect(rates.of("mux-1", 3_000, 2_500), "the same reading again").toBe(1_000);
  expect(rates.of("mux-1", 2_000, 1_500), "an older reading, from another Manager").toBe(1_000);
  expect(rates.of("mux-1", 63_000, 62_500)).toBe(1_000);
  expect(rates.of("mux-1", 100, 7), "after a restart").toBeNull();
  expect(rates.of("mux-1", 600, 57)).toBe(100);
  expect(rates.of("mux-2", 0, 9), "a build that does not report the time").toBeNull();
  nowMs = 9_000;
  expect(rates.of("mux-1", 0, 0), "no reading while its Manager is replaced").toBe(100);
  nowMs = 10_000;
  expect(rates.of("mux-1", 0, 0)).toBeNull();
});

test("backends of two tenants with the same address have their own rates", async () => {
  const host = { name: "host-1", dips: ["10.0.0.1", "10.0.0.1"], dipTenants: ["bank", "shop"] };
  let counters = { readAtMs: 1_000, packets: [0, 0] };
  const answer = () => decoded(ananta.v1.ClusterStatusResponse, { role: "leader", hosts: [{ ...host, counters }] });
  let nowMs = 0;
  const clock = { nowMs: () => nowMs, wallMs: () => nowMs };
  const survey = () => Promise.resolve([{ endpoint: "manager-1:7401", answer: answer(), error: null }]);
  const facts = new SiteFacts({ clock, survey } as unknown as Client);
  await facts.cluster();
  counters = { readAtMs: 2_000, packets: [100, 7] };
  nowMs = 1_000;
  const { hosts } = await facts.cluster();
  expect(hosts[0]?.machines.map(({ tenant, packets }) => [tenant, packets])).toEqual([
    ["bank", 100],
    ["shop", 7],
  ]);
});

test("without an answer of any replica, nothing is said about MUXes", async () => {
  const error = new AnantaError("UNAVAILABLE", "nothing listens there");
  const survey = () => Promise.resolve([{ endpoint: "manager-1:7401", answer: null, error }]);
  const facts = new SiteFacts({ clock: { nowMs: () => 0, wallMs: () => 0 }, survey } as unknown as Client);
  await expect(facts.cluster()).rejects.toThrow("nothing listens there");
});

describe("shares of new connections", () => {
  const sharesOf = (members: readonly { health: string; weight?: number; serving?: boolean }[]) => {
    const dip = (at: number): string => `10.0.0.${at + 1}`;
    const pool = decoded(ananta.v1.Object, {
      backendPool: { members: members.map(({ weight = null }, at) => ({ weight, dip: dip(at) })) },
      status: { members: members.map(({ health, serving = null }, at) => ({ dip: dip(at), health, serving })) },
    });
    return memberShares(pool).map(({ share }) => share);
  };
  const serves = { health: "up", serving: true };

  test.each([
    ["by weight", [{ ...serves, weight: 300 }, serves], [75, 25]],
    [
      "none for a member that is up and does not serve, such as a backup",
      [serves, { ...serves, serving: false }],
      [100, 0],
    ],
    ["to members that are down and serve, because the pool fails open", [{ ...serves, health: "down" }], [100]],
    ["to none when none serves", [{ health: "down", serving: false }], [0]],
    ["to those that are up, if older Managers do not say who serves", [{ health: "down" }, { health: "up" }], [0, 100]],
  ])("%s", (_what, members, shares) => {
    expect(sharesOf(members)).toEqual(shares);
  });
});
