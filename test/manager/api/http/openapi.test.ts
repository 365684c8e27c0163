/** Generates schema/openapi.json: `npx vitest run test/manager/api/http/openapi.test.ts -u`. */
import { validate } from "@readme/openapi-parser";
import { expect, test } from "vitest";
import { ROUTES } from "../../../../manager/api/http/http-api.js";
import { httpScene } from "./scene.js";

const { http } = await httpScene("openapi");
const served = await http("GET /v1/openapi.json");

test("schema/openapi.json is the document that Managers serve", async () => {
  await expect(`${JSON.stringify(served.json, null, 2)}\n`).toMatchFileSnapshot("../../../../schema/openapi.json");
});

test("a public validator accepts it, and refuses a damaged copy", async () => {
  const validated = (text: string) => validate(JSON.parse(text) as Parameters<typeof validate>[0]);
  expect(await validated(served.text)).toMatchObject({ valid: true, warnings: [] });
  expect(await validated(served.text.replace('"in":"path"', '"in":"body"'))).toMatchObject({ valid: false });
});

test("no two routes have the same name, or the same verb and path", () => {
  expect(new Set(ROUTES.map(({ id }) => id)).size).toBe(ROUTES.length);
  expect(new Set(ROUTES.map(({ verb, path }) => `${verb} ${path}`)).size).toBe(ROUTES.length);
});
