/** Chains of signatures from one CA to the next, and the sealing of a CA's key. */
import { createPublicKey, X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import { keyText, newKey, proofOf } from "../../../lib/tls/key-proof.js";
import { judged } from "../../../lib/identity/site-trust.js";
import { factsOf, makeCa } from "../../../lib/tls/ca.js";
import { seal, unseal } from "../../../lib/tls/sealed.js";
import { ananta } from "../../../proto/gen/wire.js";

async function ca(generation: number) {
  const { key, certificate } = await makeCa("site", 1_800_000_000_000, generation);
  return { key, ...factsOf(certificate) };
}

const [first, second, third, otherCa] = await Promise.all([ca(1), ca(2), ca(3), ca(3)]);
const link = (from: typeof first, { pin }: typeof first) => ({ pin, proof: proofOf(from.key, "successor", pin) });
const CHAIN = [link(first, second), link(second, third)];

const der = new X509Certificate(third.certificate).raw.toString("latin1").replaceAll("generation 3", "generation 9");
const altered = factsOf(new X509Certificate(Buffer.from(der, "latin1")).toString());

test.each([
  ["two steps", first, third, CHAIN, true],
  ["the last step", second, third, CHAIN, true],
  ["the CA of the pin itself", third, third, [], true],
  ["a missing step", first, third, CHAIN.slice(1), false],
  ["a step back", third, second, CHAIN, false],
  ["another CA with the true chain", first, otherCa, CHAIN, false],
  ["a CA that vouches for itself", first, otherCa, [link(otherCa, otherCa)], false],
  ["the signature of another pin", first, otherCa, [{ ...link(first, second), pin: otherCa.pin }], false],
  ["a key that has been replaced since", second, otherCa, [link(first, otherCa)], false],
  ["the true key in an altered certificate", first, altered, CHAIN, false],
])("%s", (_, known, { certificate }, successors, isProven) => {
  const { Authority } = ananta.v1;
  const answer = Authority.decode(Authority.encode({ certificate, successors }).finish());
  expect(judged(answer, known.pin).isProven).toBe(isProven);
});

test("only its recipient reads a sealed key", () => {
  const key = newKey();
  const sealed = seal(first.key, keyText(createPublicKey(key)));
  expect(unseal(sealed, key)).toBe(first.key);
  expect(() => unseal(sealed, newKey())).toThrow("unable to authenticate");
  expect(() => unseal(sealed.slice(0, -8), key)).toThrow("authentication tag");
});
