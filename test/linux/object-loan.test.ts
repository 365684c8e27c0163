/** Tests that reuse loaded programs begin with empty maps. */
import { describe, expect, it } from "vitest";
import { addressKey, ipv6Flag, KEPT_MAPS, mapsOf, sharedWords } from "../../agent/kernel/host-programs.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { structOf } from "../../lib/dataplane/struct-layout.js";
import { createAt, openAt } from "../../lib/linux/bpf/on-demand.js";
import { close } from "../../lib/linux/system.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { ObjectLoan } from "../site/kernel/object-loan.js";
import { isRoot, needsRoot } from "./namespace.js";

describe.skipIf(!isRoot)(`an object that was given back (${needsRoot})`, () => {
  const constants = (): Uint32Array => structOf(HOST_BPF.constants, { ipv6_flag: ipv6Flag() });
  const key = addressKey(addressWords("10.0.0.1")!);

  it("has no entry, no inner map and no shared word of its last use", () => {
    const loan = new ObjectLoan();
    const first = loan.open("host", constants());
    first.map("addresses").set(key, Uint32Array.of(1));
    close(createAt(first.map("further_flows"), 0, HOST_BPF.maps.further_flows));
    sharedWords(first.maps, "log_packets").fill(7);
    loan.giveBack();
    expect(loan.open("host", constants())).toBe(first);
    expect(first.map("addresses").get(key, new Uint32Array(1))).toBe(false);
    expect(openAt(first.map("further_flows"), 0)).toBeNull();
    expect(sharedWords(first.maps, "log_packets").some((word) => word !== 0)).toBe(false);
    loan.giveBack();
  });

  it("has one user at a time, and leaves the maps of a former agent as they are", () => {
    const loan = new ObjectLoan();
    const [once, again] = [1, 2].map(() => {
      const former = loan.open("host", constants());
      expect(loan.open("host", constants())).not.toBe(former);
      former.map("addresses").set(key, Uint32Array.of(1));
      const next = loan.open("host", constants(), mapsOf(former, [...KEPT_MAPS]));
      expect(next.map("addresses").get(key, new Uint32Array(1))).toBe(true);
      loan.giveBack();
      return next;
    });
    expect(again).toBe(once);
  });
});
