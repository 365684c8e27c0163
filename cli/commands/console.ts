/** `ananta console`: shows the site in a browser on this machine (docs/reference/diagnostics.md). */
import { once } from "node:events";
import { Command } from "commander";
import { hex } from "../../lib/core/hex.js";
import { type ConnectionOptions, connectionWords } from "../connection.js";
import { isFormCommand, runForm, type RunCommand } from "../console/form-commands.js";
import { SiteFacts } from "../console/site-facts.js";
import { readRecentFlows, readVipPage } from "../console/vip-page.js";
import { WebServer } from "../console/web-server.js";
import type { Context } from "../context.js";
import { ownPackage } from "../package-folder.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";

export function consoleCommand(context: Context, run: RunCommand): Command {
  return new Command("console")
    .description("show the site in a browser on this computer, until Ctrl-C")
    .option("--port <port>", "port on 127.0.0.1 (default: any free one)")
    .action(context.action((_options: unknown, command: Command) => serve(context, command, run)));
}

async function serve(context: Context, command: Command, run: RunCommand) {
  const { port: text = "0" } = command.opts<{ readonly port?: string }>();
  const port = Number(text);
  if (!/^\d{1,5}$/.test(text) || port > 65_535) throw new UsageError(`--port: "${text}" is not a port; use 1 to 65535`);
  const { shell } = context;
  const token = hex(shell.env.entropy(16));
  const client = context.client(command);
  const facts = new SiteFacts(client);
  const connection = connectionWords(command.optsWithGlobals<ConnectionOptions>());
  const answers: Readonly<Record<string, (body: unknown) => Promise<unknown>>> = {
    "/api/cluster": facts.cluster,
    "/api/vips": facts.vips,
    "/api/snat": facts.snat,
    "/api/events": facts.events,
    "/api/vip": (body) => readVipPage(client, body),
    "/api/vip-flows": (body) => readRecentFlows(client, body),
  };
  const server = new WebServer({
    port,
    token,
    folder: ownPackage().folder,
    answer: (path, body) =>
      isFormCommand(path)
        ? runForm(path, body, shell, (words, formShell) => run([...connection, ...words], formShell))
        : Object.hasOwn(answers, path)
          ? answers[path]!(body) // checked by hasOwn
          : Promise.resolve(undefined),
  });
  const used = await server.start();
  context.print(`http://127.0.0.1:${used}/#${token}\n`);
  context.notify("Open this address in a browser on this machine. Whoever has it can read the site. Ctrl-C ends.");
  if (!shell.interrupted.aborted) await once(shell.interrupted, "abort");
  await server.stop();
  return EXIT.ok;
}
