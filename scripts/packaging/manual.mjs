// Manual pages in the format of man(7), made from the texts of --help.
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { root } from "../setup.mjs";

const SUMMARIES = {
  ananta: "layer-4 load balancer and source NAT",
  "ananta-manager": "keeps the configuration of an Ananta site",
  "ananta-mux": "takes the packets of VIPs, and chooses their backends",
  "ananta-agent": "delivers packets to the backends of a host, and checks their health",
  "ananta-kubernetes": "gives Services of the type LoadBalancer their VIPs",
};

const sectionOf = (name) => (name === "ananta" ? 1 : 8);

/** Path of a program's page below a folder "share". */
export const pagePath = (name) => `man/man${sectionOf(name)}/${name}.${sectionOf(name)}`;

const ESCAPES = { "\\": "\\e", "-": "\\-", "'": "\\(aq", "`": "\\(ga" };
const escaped = (text) => text.replaceAll(/[\\'`-]/g, (sign) => ESCAPES[sign]).replaceAll(/^\./gm, "\\&.");

const item = (term, text) => `.TP\n\\fB${escaped(term)}\\fR\n${escaped(text) || "\\&"}`;
const setting = ([flag, variable, type, usual]) =>
  item(`${flag}, ${variable}`, `${type} (${usual === "required" ? usual : `default: ${usual}`})`);

/** Converts one paragraph of a help: prose, a list of terms under a heading, or lines that stay as they are. */
function roffOf(paragraph) {
  const [heading, ...entries] = paragraph.split(/\n(?= {2}\S)/);
  if (entries.length === 0) return `.PP\n${escaped(paragraph)}`;
  const rows = entries.map((entry) => entry.trim().split(/\s{2,}/));
  if (heading.includes("ENVIRONMENT")) return rows.map(setting).join("\n");
  const body =
    heading !== "Examples:" && rows.some((row) => row.length > 1)
      ? rows.map(([term, ...rest]) => item(term, rest.join(" ")))
      : [".nf", ...entries.map(escaped), ".fi"];
  return [".PP", escaped(heading), ...body].join("\n");
}

const converted = (help) =>
  help
    .trim()
    .split(/\n{2,}|(?<=^ .*)\n(?=\S)/m)
    .map(roffOf)
    .join("\n");

/** Returns a subsection for each command of `ananta`. One process for each would take half a minute. */
async function commandParts() {
  const built = (path) => import(pathToFileURL(join(root, "dist", "cli", path)).href);
  const modules = ["program.js", "load-commands.js", "help/groups.js"];
  const [{ runCli }, { loadCommands }, { ENTRIES }] = await Promise.all(modules.map(built));
  const partsOf = async (path) => {
    let help = "";
    const out = { write: (text) => void (help += text), isTty: false };
    // `start --help` would start another program.
    const words = path.length === 1 ? ["help", ...path] : [...path, "--help"];
    await runCli(words, { out, err: out, env: {}, variables: {} }, loadCommands);
    const subcommands = /^Commands:\n(.*?)\n\n/ms.exec(help)?.[1].match(/(?<=^ {2})(?!help )[\w-]+/gm) ?? [];
    const own = subcommands.length > 0 ? help.replace(/^Examples:.*/ms, "") : help;
    const text = own.replace(/^ {2}-h, --help.*\n/m, "").replace("Options:\n\n", "");
    const below = await Promise.all(subcommands.map((name) => partsOf([...path, name])));
    return [`.SS ananta ${escaped(path.join(" "))}`, converted(text), ...below.flat()];
  };
  return (await Promise.all(ENTRIES.map(({ name }) => partsOf([name])))).flat();
}

export async function manualPage(name, version, help) {
  const others = Object.keys(SUMMARIES).filter((other) => other !== name);
  return [
    `.TH ${name.toUpperCase()} ${sectionOf(name)} "" "Ananta ${version}"`,
    ".nh\n.ad l",
    `.SH NAME\n${name} \\- ${SUMMARIES[name]}`,
    `.SH DESCRIPTION\n${converted(help.replace(/node dist\S+/, name))}`,
    ...(name === "ananta" ? [".SH COMMANDS", ...(await commandParts())] : []),
    `.SH SEE ALSO\n${others.map((other) => `\\fB${other}\\fR(${sectionOf(other)})`).join(", ")}`,
    ".PP\nThe guides are in /usr/share/doc/ananta/docs, or in /opt/ananta/current/docs.\n",
  ].join("\n");
}
