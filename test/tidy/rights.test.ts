/** Generates the table of rights in docs/reference/security.md: `npx vitest run test/tidy/rights.test.ts -u`. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { ROWS } from "../../manager/api/services.js";
import { RAFT_ACCESS } from "../../manager/api/tables/processes.js";

const PAGE = "../../docs/reference/security.md";
const ROLES = ["operator", "viewer", "tenant", "host", "mux", "manager"] as const;
const TABLE = /^\| action \|.*\n(?:\|.*\n)+/m;

const line = (cells: readonly string[]): string =>
  `|${cells.map((cell) => (cell === "" ? " " : ` ${cell} `)).join("|")}|\n`;

test("docs/reference/security.md has the rights of every method", async () => {
  const page = readFileSync(new URL(PAGE, import.meta.url), "utf8");
  const header = ["action", "method", ...ROLES];
  const rows = [...ROWS, ...RAFT_ACCESS].map(({ does, name, rights }) =>
    line([does, `\`${name}\``, ...ROLES.map((role) => rights[role] ?? "")]),
  );
  expect(page).toMatch(TABLE);
  await expect(
    page.replace(TABLE, [line(header), `${"|---".repeat(header.length)}|\n`, ...rows].join("")),
  ).toMatchFileSnapshot(PAGE);
});
