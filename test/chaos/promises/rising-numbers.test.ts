import { expect, test } from "vitest";
import { RisingNumbers } from "./rising-numbers.js";

test("answers to requests that overlap may arrive in any order, and a read may repeat a number", () => {
  const numbers = new RisingNumbers();
  const [first, second] = [numbers.ask("index"), numbers.ask("index")];
  second(8, { isNew: true });
  first(7, { isNew: true });
  numbers.ask("index")(8);
  numbers.ask("epoch")(1);
  expect(numbers.violations).toEqual([]);
});

test("a later request gets no lower number, and a later change not the same one", () => {
  const numbers = new RisingNumbers();
  numbers.ask("index")(8);
  numbers.ask("index")(7);
  numbers.ask("index")(8, { isNew: true });
  expect(numbers.violations).toEqual(["index went back from 8 to 7", "index was 8 twice"]);
});
