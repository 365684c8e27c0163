/** Follows docs/reference/site-file.md on three servers that have only what that page describes. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { until } from "../../kit/until.js";
import { on, Program, shell } from "../site/commands.js";
import { removeNamespaces } from "../site/namespaces.js";
import { CLIENT, CLIENT_ROUTER, inFolder, SITE } from "../site/plan.js";
import { expect, type Check } from "./check.js";

const ADDRESSES = { lb1: "10.0.0.11", ctl1: "10.0.0.12", web1: "10.0.0.13" } as const;
const ROUTER = "10.0.0.1";
const PROGRAMS = { lb1: "mux", ctl1: "manager", web1: "agent" } as const;
type Name = keyof typeof PROGRAMS;
const server = (name: string): string => `page-${name}`;
const namespace = (name: string): string => `${SITE}-${server(name)}`;
const ALL = ["router", "client", ...Object.keys(ADDRESSES)];

/** A server with a kernel and a systemd of its own, which takes the place of the namespace `lb1`. */
export interface PageServer {
  /** Puts the far end of its `eth0` into this namespace, with the name "lb1". */
  plugInto(namespace: string): Promise<void>;
  /** Copies a folder into its /etc, as scp does. */
  receive(folder: string): Promise<void>;
  run(script: string): Promise<string>;
}

/** Folder of the files that the page writes on the user's own machine. */
const OWN = inFolder("page");
const ofServer = (name: string): string => join(OWN, "rendered", name);

/** Moves files of a server into its rendered folder, so that those of this machine stay unchanged. */
const moved = (text: string, name: string): string =>
  text.replaceAll("/etc/ananta", join(ofServer(name), "etc/ananta")).replaceAll("/var/lib/ananta", ofServer(name));

/** Returns the first block of code after these words. */
function block(page: string, words: string): string {
  const text = page.slice(page.indexOf(words)).split("```")[1];
  if (!page.includes(words) || text === undefined) throw new Error(`the page has no block after "${words}"`);
  return text.replace(/^.*\n/, "");
}

/** Returns the lines of the page whose comment says that they are for this server. */
const commandsOn = (page: string, name: string): readonly string[] =>
  [...page.matchAll(new RegExp(`^(.*\\S) +# on ${name}$`, "gm"))].map(([, command = ""]) => command);

async function makeServers(lb1: PageServer | null): Promise<void> {
  for (const name of ALL) await shell(`ip netns add ${namespace(name)}; ip -n ${namespace(name)} link set lo up`);
  await on(server("router"), `ip link add lan type bridge; ip addr add ${ROUTER}/24 dev lan; ip link set lan up`);
  const connect = async (name: string, address: string, gateway: string): Promise<void> => {
    const script = `ip addr add ${address}/24 dev eth0; ip link set eth0 up; ip route add default via ${gateway}`;
    if (name === "lb1" && lb1 !== null) {
      await lb1.plugInto(namespace("router"));
      await lb1.run(script);
    } else {
      await shell(`ip link add ${name} netns ${namespace("router")} type veth peer name eth0 netns ${namespace(name)}`);
      // As with physical NICs: complete checksums, and a receiver for packets sent by XDP.
      await on(server("router"), `ethtool -K ${name} gro on tx off`);
      await on(server(name), script);
    }
    await on(server("router"), `ip link set ${name} up`);
  };
  await connect("client", CLIENT.ipv4, CLIENT_ROUTER.ipv4);
  await on(server("router"), `ip addr add ${CLIENT_ROUTER.ipv4}/24 dev client`);
  for (const [name, address] of Object.entries(ADDRESSES)) {
    await connect(name, address, ROUTER);
    await on(server("router"), `ip link set ${name} master lan`);
  }
}

async function writeFiles(page: string): Promise<void> {
  rmSync(OWN, { recursive: true, force: true });
  mkdirSync(OWN, { recursive: true });
  for (const file of ["site.yaml", "web.yaml"]) writeFileSync(join(OWN, file), block(page, `\`${file}\``));
  writeFileSync(join(OWN, "bird.conf"), block(page, "`/etc/bird/bird.conf`"));
  writeFileSync(
    join(OWN, "nginx.conf"),
    `daemon off; master_process off; pid ${join(OWN, "nginx.pid")}; events { }
     http { access_log off; server { listen 80; location / { return 200 "$remote_addr\\n"; } } }`,
  );
  const commands = block(page, "copy them:").replace(/^.*scp .*$/m, "");
  await shell(`cd ${OWN}; set -e; ${PATH}\n${commands}`, COMMANDS_SECONDS);
}

function moveSettings(name: Name): void {
  const file = join(ofServer(name), `etc/ananta/${PROGRAMS[name]}.json`);
  writeFileSync(file, moved(readFileSync(file, "utf8"), name));
}

/** Returns the command that systemd would run. */
function startCommand(name: Name): string {
  const unit = readFileSync(join(ofServer(name), `etc/systemd/system/ananta-${PROGRAMS[name]}.service`), "utf8");
  return moved(/^ExecStart=(.*)$/m.exec(unit)?.[1] ?? "false", name);
}

/** Time limit of commands that start Node.js many times, on a busy machine. */
const COMMANDS_SECONDS = 300;
const PATH = `PATH=${resolve("node_modules", ".bin")}:$PATH`;
const start = (name: string, command: string): Program => new Program(server(name), `env "${PATH}" ${command}`);

/** Runs the page's `--check` on a namespace, and starts the process of its unit. */
async function checkAndStart(page: string, name: "lb1" | "web1"): Promise<Program> {
  moveSettings(name);
  const [check = "false"] = commandsOn(page, name);
  await until(check, () => on(server(name), `${PATH} ${moved(check, name)}`));
  return start(name, startCommand(name));
}

async function checkAndStartWithSystemd(page: string, lb1: PageServer): Promise<void> {
  await lb1.receive(join(ofServer("lb1"), "etc"));
  const [check = "false", enable = "false"] = commandsOn(page, "lb1");
  for (const command of [block(page, "make the users of the processes:"), check, enable]) await lb1.run(command);
}

/** Resolves with a summary if curl reaches nginx. Without `lb1`, all servers are namespaces. */
export async function followPage(lb1: PageServer | null = null): Promise<string> {
  const page = readFileSync(resolve("docs/reference/site-file.md"), "utf8");
  await removeNamespaces(ALL.map(namespace));
  await makeServers(lb1);
  const programs: Program[] = [];
  try {
    await writeFiles(page);
    await on(server("router"), block(page, "## The router"));
    start("router", `bird -f -c ${join(OWN, "bird.conf")} -s ${join(OWN, "bird.ctl")}`);
    start("web1", `nginx -e ${join(OWN, "error.log")} -c ${join(OWN, "nginx.conf")}`);
    const firstStart = /^echo (ANANTA_BOOTSTRAP=true) /m.exec(page)?.[1] ?? "";
    moveSettings("ctl1");
    programs.push(start("ctl1", `${firstStart} ${startCommand("ctl1")}`));
    programs.push(await checkAndStart(page, "web1"));
    if (lb1 === null) programs.push(await checkAndStart(page, "lb1"));
    else await checkAndStartWithSystemd(page, lb1);
    const [, certificate = "", apply = ""] = /^(ananta certs create operator.*)\n([^`]*)^```$/m.exec(page) ?? [];
    await shell(`cd ${OWN}; ${PATH} ${certificate}`);
    await until("the Manager to take the VIP", () => on(server("ctl1"), `cd ${OWN}; ${PATH}\n${apply}`));
    const seen = await until("the VIP", () => on(server("client"), "curl -sS -m 2 http://203.0.113.10/"));
    return expect(seen.trim() === CLIENT.ipv4, `both servers are fit, and nginx saw ${seen.trim()}`);
  } catch (caught) {
    const last = programs.map(({ output }) => output.trimEnd().split("\n").slice(-3).join("\n"));
    const journal = await lb1?.run("journalctl --no-pager --lines 12 --output cat").catch(() => "");
    throw new Error(["the programs of the page say:", ...last, journal ?? ""].join("\n"), { cause: caught });
  } finally {
    await removeNamespaces(ALL.map(namespace));
  }
}

export const realServers: Check = {
  title: "A new user follows docs/reference/site-file.md on three servers: curl reaches nginx, which sees the client",
  run: () => followPage(),
};
