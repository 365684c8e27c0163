import { expect, test } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { utf8 } from "../../lib/core/utf8.js";
import { testSeed } from "../kit/virtual-world.js";

const SIGNS = ["a", "\0", "ü", "€", "😀", "\ud800"];

test("texts of all lengths become the same bytes as with TextEncoder, and keep them", () => {
  const random = createRandom(testSeed("utf8"));
  const texts = Array.from({ length: 2_000 }, () =>
    Array.from({ length: random.below(random.below(20) === 0 ? 3_000 : 200) }, () => SIGNS[random.below(6)]).join(""),
  );
  const encoded = texts.map(utf8);
  expect(texts.filter((text, at) => Buffer.compare(encoded[at]!, new TextEncoder().encode(text)) !== 0)).toEqual([]);
});
