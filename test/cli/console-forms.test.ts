/** Command lines that the forms of the console become. */
import { Command } from "commander";
import { expect, test } from "vitest";
import { consoleCommand } from "../../cli/commands/console.js";
import { addConnectionOptions } from "../../cli/connection.js";
import { runForm } from "../../cli/console/form-commands.js";
import type { Context } from "../../cli/context.js";
import type { Shell } from "../../cli/terminal/shell.js";

async function commandOf(path: string, form: unknown): Promise<string> {
  let line = "";
  const { text } = await runForm(path, form, {} as Shell, (words) => {
    line = words.join(" ");
    return Promise.resolve(0);
  });
  expect(text, "the answer begins with the command").toBe(`$ ananta ${line}\n`);
  return line;
}

test.each([
  [{ vip: "203.0.113.10", port: "80", from: "" }, "scope tcp 203.0.113.10 80"],
  [{ vip: " 2001:db8::1 ", port: "80", from: "10.0.0.1" }, "scope tcp 2001:db8::1 80 --from 10.0.0.1"],
  [{ vip: "web", port: "80" }, "scope tcp web 80"],
  [{ vip: "shop/web", port: "80" }, "scope tcp --tenant shop web 80"],
])("the form %j runs ananta %s", async (form, line) => {
  expect(await commandOf("/api/scope", form)).toBe(line);
});

test.each([{ vip: "--report=x" }, { vip: "shop/--force" }, { vip: "--force/web" }, { vip: "a/b/c" }, { vip: "" }, {}])(
  "no word of a form can be an option: %j",
  async (form) => {
    await expect(commandOf("/api/scope", { ...form, port: "80" })).rejects.toThrow(/^(vip|tenant): write an address/);
  },
);

test("a form's command gets the connection options of the console", async () => {
  const stop = new AbortController();
  let print: (text: string) => void = () => undefined;
  const printed = new Promise<string>((resolve) => (print = resolve));
  const context = {
    shell: { env: { entropy: (bytes: number) => new Uint8Array(bytes) }, interrupted: stop.signal },
    action: (run: unknown) => run,
    client: () => ({}),
    print,
    notify: () => undefined,
  } as unknown as Context;
  const lines: string[] = [];
  const served = addConnectionOptions(new Command())
    .addCommand(consoleCommand(context, (words) => Promise.resolve(lines.push(words.join(" ")) - 1)))
    .parseAsync("--credential anna.json --ca-file ca.crt console".split(" "), { from: "user" });
  const { origin, hash } = new URL(await printed);
  const headers = { origin, authorization: `Bearer ${hash.slice(1)}`, "content-type": "application/json" };
  const answer = await fetch(`${origin}/api/scope`, { method: "POST", headers, body: '{"vip":"web","port":"80"}' });
  expect(await answer.json()).toEqual({ code: 0, text: "$ ananta scope tcp web 80\n" });
  stop.abort();
  await served;
  expect(lines).toEqual(["--credential anna.json --ca-file ca.crt scope tcp web 80"]);
});
