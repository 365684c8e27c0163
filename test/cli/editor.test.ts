import { existsSync, readFileSync } from "node:fs";
import { dirname } from "node:path";
import { expect, test } from "vitest";
import { runEditor } from "../../cli/terminal/editor.js";

test("VISUAL is a command with arguments, and the draft stays until it is discarded", async () => {
  const draft = await runEditor({ VISUAL: "echo 'more text' >>", EDITOR: "false" }, "a b.yaml", "text\n");
  expect(readFileSync(draft.path, "utf8")).toBe("text\nmore text\n");
  await draft.discard();
  expect(existsSync(dirname(draft.path))).toBe(false);
});
