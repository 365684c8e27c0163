/**
 * Files for the servers of a site. Each server has a folder with its name, whose content belongs into the server's
 * root folder:
 *
 *     ctl1/etc/ananta/manager.json                     settings of each process
 *     ctl1/etc/systemd/system/ananta-manager.service   unit of each process, and the backups of a Manager
 *     ctl1/etc/sysusers.d/ananta.conf                  users of the processes
 *     certificates.sh                                  makes the certificates of all processes, in the same folders
 *     .gitignore                                       keeps their keys out of a repository
 *
 * Equal sites give equal files, byte for byte.
 */
import { fieldOf, isMapping } from "../../lib/objects/unchecked.js";
import { roleFolderOf, SERVER_FOLDER } from "../../lib/identity/server-folder.js";
import { certificatesOf, managerAddresses, ROLE_FACTS, settingsOf } from "./process-settings.js";
import type { Role, Server, Settings, Site } from "./site-schema.js";
import { backupTimer, backupUnit, serviceUnit } from "./systemd-units.js";
import { pathsIn, usersFile } from "./users.js";

export interface RenderedFile {
  /** Relative path with "/". */
  readonly path: string;
  readonly text: string;
}

/** Returns the files in the order of the site file. */
export function renderSite(site: Site): readonly RenderedFile[] {
  return [
    ...site.servers.flatMap((server) =>
      serverFiles(site, server).map(({ path, text }) => ({ path: `${server.name}/${path}`, text })),
    ),
    ...(site.tls === "off" ? [] : certificateFiles(site)),
  ];
}

function certificateFiles(site: Site): readonly RenderedFile[] {
  const lines = site.servers.flatMap((server) =>
    server.roles.map((role) => {
      const name = role === "manager" ? String(server.nodeId) : server.name;
      return `create ${role}/${name} ${server.name}${certificatesOf(role)}\n`;
    }),
  );
  return [
    { path: "certificates.sh", text: CERTIFICATES_HEAD + lines.join("") },
    { path: ".gitignore", text: "*.key\n" },
  ];
}

const CERTIFICATES_HEAD = `#!/bin/sh
# Makes a certificate authority in the present folder, and the certificates that are missing; with --overwrite, all.
set -eu
rendered="$(dirname "$0")"
overwrite="\${1:-}"
[ -e ananta-ca/ca.crt ] || ananta certs create-ca
create() {
  [ -z "$overwrite" ] && [ -e "$rendered/$2/node.crt" ] || ananta certs create "$1" --out "$rendered/$2" $overwrite
}
`;

/** Returns the files of one server, with paths relative to its root folder. */
export function serverFiles(
  site: Site,
  server: Server,
  settingsFor = (role: Role): Settings => settingsOf(site, server, role),
): readonly RenderedFile[] {
  return [
    { path: "etc/sysusers.d/ananta.conf", text: usersFile(site.users === "separate") },
    ...server.roles.flatMap((role) => processFiles(site, server, role, settingsFor(role))),
    ...(server.roles.includes("manager") ? backupFiles(site, server, settingsFor("manager")) : []),
  ];
}

function processFiles(site: Site, server: Server, role: Role, settings: Settings): readonly RenderedFile[] {
  const { program } = ROLE_FACTS[role];
  const dataFolder = typeof settings["dataFolder"] === "string" ? settings["dataFolder"] : null;
  const name = role === "manager" ? `${server.nodeId ?? ""} on ${server.name}` : server.name;
  const hasLowPort = role === "manager" && (settings["dns"] ?? null) !== null;
  const switchesUser = [settings["probeCommands"], settings["memberCommands"]].some(
    (commands) => isMapping(commands) && Object.values(commands).some((one) => fieldOf(one, "user") !== null),
  );
  return [
    { path: `etc/ananta/${program}.json`, text: `${JSON.stringify(settings, null, 2)}\n` },
    {
      path: unitPath(`ananta-${program}.service`),
      text: serviceUnit({
        role,
        program,
        name,
        dataFolder,
        hasLowPort,
        switchesUser,
        serverFolder: serverFolderOf(role, settings),
        ownPaths: site.users === "separate" ? [`/etc/ananta/${program}.json`, ...pathsIn(settings)] : undefined,
      }),
    },
  ];
}

/** Returns the process's setting `serverFolder` if it names a folder that `init` or `join` makes, else undefined. */
const serverFolderOf = (role: Role, settings: Settings): string | undefined =>
  [SERVER_FOLDER, ...(role === "manager" ? [] : [roleFolderOf(SERVER_FOLDER, role)])].find(
    (folder) => folder === settings["serverFolder"],
  );

/** Backup unit and timer. The local Manager is tried first. A joined server needs no connection options. */
function backupFiles(site: Site, server: Server, settings: Settings): readonly RenderedFile[] {
  const { schedule, keep, folder } = site.backups;
  const own = managerAddresses({ ...site, servers: [server] });
  const certificates = site.tls === "off" ? "" : ` --certificates ${certificatesOf("manager")}`;
  const endpoints = [...new Set([...own, ...managerAddresses(site)])].join(",");
  return [
    {
      path: unitPath("ananta-backup.service"),
      text: backupUnit({
        folder,
        keep,
        connection: settings["serverFolder"] === SERVER_FOLDER ? "" : ` --endpoints ${endpoints}${certificates}`,
      }),
    },
    { path: unitPath("ananta-backup.timer"), text: backupTimer(schedule) },
  ];
}

const unitPath = (name: string): string => `etc/systemd/system/${name}`;
