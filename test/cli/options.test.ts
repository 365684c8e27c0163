/**
 * Every option of every command has an effect: with it, the command sends another request, prints something else, or
 * refuses it. An option that a command accepts and ignores misleads its user.
 */
import type { Command, Option } from "commander";
import { expect, test } from "vitest";
import { Context } from "../../cli/context.js";
import type { Shell } from "../../cli/terminal/shell.js";
import { allCommands } from "../kit/all-commands.js";
import type { Run } from "../site/desk.js";
import { siteWithWeb } from "./cli-site.js";

/** Command lines to which each option of the command is added. */
const LINES: readonly string[] = [
  "apply -f web.yaml",
  "plan -f web.yaml",
  "diff -f web.yaml",
  "get vips",
  "get vips --watch",
  "get muxes",
  ...["describe vip web", "describe mux mux-1"],
  ...["delete vip web gone --ignore-not-found", "delete -f web.yaml --ignore-not-found"],
  ...["status", "version", "cluster status", "cluster promote 3"],
  "cluster add 4 --raft-address manager-4:7301 --api-address manager-4:7400",
  ...["snat list", "snat who 203.0.113.10:1024", "snat usage", "snat forecast"],
  ...["host drain host-1", "host fence host-1 --reason gone", "mux drain mux-1"],
  ...["vip show", "vip withdraw web --reason test", "vip restore web"],
  ...["pool health", "pool switch web", "dip list", "dip sockets 10.1.0.4", "dns zone"],
  ...["flow explain tcp 198.51.100.7:40000 203.0.113.10:80", "flow reset --vip web"],
  ...["flow list --vip web", "flow why tcp 198.51.100.7:40000 203.0.113.10:80"],
  ...["scope tcp web 80", "scope tcp web 80 --from 198.51.100.7", "scope outbound 10.1.0.4"],
  ...["reach --from 198.51.100.0/24 --to web", "path show web"],
  ...["capture start --vip web", "capture list"],
  "history",
  "top web",
];

/** Commands whose options concern only files, this machine or the form of the output. They have their own tests. */
const WITHOUT_SITE =
  /^(init|join|leave|recover|readdress|sync-keys|flow diff|certs|site|snapshot|cluster (snapshot|log)|explain|completion|start|console|scope udp)( |$)/;

/** Commands that need real Managers and hosts: test/site/everyday.test.ts tries their options. */
const ON_WHOLE_SITE = /^(expose|edit|wait|rollback|pool (add|remove|weight|drain|undrain))$/;

/** Commands that need a site of `ananta init`: test/manager/servers and test/e2e/keys.test.ts try their options. */
const ON_JOINED_SITE = /^(server|token|credential|ca) /;

/** Values by option. They differ from the defaults, and from what LINES ask for. */
const VALUES: Readonly<Record<string, string>> = {
  "--at": "5m",
  "--attempts": "3",
  "--by": "vip",
  "--dip": "10.1.0.5",
  "--filename": "web.yaml",
  "--filter": "tcp",
  "--for": "10m",
  "--from": "198.51.100.9",
  "--from-index": "5",
  "--horizon": "1h",
  "--host": "host-1",
  "--interval": "1s",
  "--limit": "5",
  "--name": "mine",
  "--pool": "web",
  "--reason": "other",
  "--remote": "198.51.100.9",
  "--replacing": "2",
  "--ring": "1h",
  "--selector": "app=none",
  "--since": "1h",
  "--snaplen": "100",
  "--tenant": "bank",
  "--to": "dns",
  "--until": "1h",
  "--vip": "203.0.113.11",
  "--window": "1h",
};

const terminal = { write: () => {}, isTty: false };
const shell = { out: terminal, err: terminal, variables: {} } as unknown as Shell;

const leavesOf = (command: Command, path: readonly string[] = []): readonly (readonly [string, Command])[] => {
  const own = [...path, command.name()];
  return command.commands.length === 0
    ? [[own.join(" "), command]]
    : command.commands.flatMap((child) => leavesOf(child, own));
};

const commands = (await allCommands("")).flatMap((create) =>
  leavesOf(create(new Context(shell, () => Promise.resolve("")), () => Promise.resolve(0))),
);

/** The option as it is written on a command line, once for each value that it offers. */
function wordsOf({ long, short, required, argChoices, defaultValue }: Option): readonly string[] {
  const name = long ?? short ?? "";
  if (argChoices) return argChoices.filter((value) => value !== defaultValue).map((value) => `${name} ${value}`);
  return [required ? `${name} ${VALUES[name] ?? "VALUE IS MISSING IN THIS TEST"}` : name];
}

const manifest =
  "{apiVersion: ananta/v1, kind: Vip, metadata: {name: web}, spec: {address: 203.0.113.10, rules: [{name: a, protocol: tcp, port: 81, pool: web}]}}";

/** All that a command line does. */
async function effectOf(line: string): Promise<Run & { readonly requests: readonly string[] }> {
  const site = await siteWithWeb("options");
  site.neverInForce(); // a change waits, unless it is told not to
  site.services.connect = () =>
    Promise.resolve({ result: "open", source: "198.51.100.7", sourcePort: 40_000, tookMs: 1 });
  const run = await site.run(line, { files: { "web.yaml": manifest }, interruptAfterMs: 3_000 });
  return { ...run, requests: site.calls.map(({ path, request }) => `${path} ${JSON.stringify(request)}`) };
}

test("the lines below have every command that talks to a site and has options", () => {
  const missing = commands.filter(
    ([path, command]) =>
      command.options.length > 0 &&
      !WITHOUT_SITE.test(path) &&
      !ON_WHOLE_SITE.test(path) &&
      !ON_JOINED_SITE.test(path) &&
      !LINES.some((line) => `${line} `.startsWith(`${path} `)),
  );
  expect(missing.map(([path]) => path)).toEqual([]);
});

test.each(["who 203.0.113.10:1024", "usage", "forecast"])("formats of the first release: snat %s", async (words) => {
  for (const format of ["wide", "name"]) {
    const plain = await effectOf(`snat ${words}`);
    const warning = `warning: --output has no effect: "${format}" is not known here; use table, json or yaml\n`;
    expect(await effectOf(`snat ${words} -o ${format}`)).toEqual({ ...plain, err: warning + plain.err });
  }
});

test.each(LINES)("each option has an effect, or is refused: ananta %s", async (line) => {
  const [, command] = commands.find(([path]) => `${line} `.startsWith(`${path} `))!;
  const plain = await effectOf(line);
  const ignored: string[] = [];
  for (const option of command.options)
    for (const words of wordsOf(option)) {
      const given = ` ${line} `.includes(` ${words} `) || line.includes(` ${option.short ?? words} `);
      if (!given && JSON.stringify(await effectOf(`${line} ${words}`)) === JSON.stringify(plain)) ignored.push(words);
    }
  expect(ignored).toEqual([]);
});
