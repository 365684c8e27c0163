/**
 * systemd units of a site's processes. Each process has the user `ananta` and only the capabilities that its role
 * needs. It reports its start and its life to systemd (`lib/runtime/supervisor.ts`), which restarts it when it
 * fails or hangs.
 */
import { unitArgument, unitWord } from "../../lib/core/quoting.js";
import { AGENT_CAPABILITIES } from "../../agent/server-check.js";
import { SERVER_FOLDER } from "../../lib/runtime/node/enrolment/server-folder.js";
import { EXIT_FINAL } from "../../lib/runtime/supervisor.js";
import { MUX_CAPABILITIES } from "../../mux/server-check.js";
import type { Role } from "./site-schema.js";

export const USER = "ananta";
/** Parent of all data folders. systemd makes folders below it, with the right owner. */
const STATE = "/var/lib/";

const SERVICE_FAMILIES = ["AF_UNIX", "AF_INET", "AF_INET6", "AF_NETLINK"];

interface RoleService {
  readonly title: string;
  readonly capabilities: readonly string[];
  readonly families: readonly string[];
  /** Lines for what only this role does. */
  readonly lines: readonly string[];
}

/** For processes that only use files and connections. V8 protects its code by memory keys. */
const CALLS_ONLY = [
  "PrivateDevices=yes",
  "RestrictRealtime=yes",
  "ProtectKernelTunables=yes",
  "SystemCallFilter=@system-service @pkey",
  "SystemCallErrorNumber=EPERM",
];

/** Both use a tap device, and set properties of their own interfaces in /proc/sys. */
const NETWORK_LINES = ["DevicePolicy=closed", "DeviceAllow=/dev/net/tun rw"];

const SERVICES: Readonly<Record<Role, RoleService>> = {
  manager: {
    title: "Manager",
    capabilities: [],
    families: SERVICE_FAMILIES,
    lines: [
      // libuv's four threads would wait for the log's disk together.
      "Environment=UV_THREADPOOL_SIZE=8",
      // The first start of a replica finds ANANTA_BOOTSTRAP=true or ANANTA_JOIN=true here; later ones must not.
      "EnvironmentFile=-/etc/ananta/first-start.env",
      "ExecStartPost=+/bin/rm -f /etc/ananta/first-start.env",
      `RestartPreventExitStatus=${EXIT_FINAL}`,
      ...CALLS_ONLY,
    ],
  },
  mux: {
    title: "MUX",
    capabilities: MUX_CAPABILITIES,
    families: [...SERVICE_FAMILIES, "AF_PACKET"],
    // The process that keeps the routes of VIPs, and the thread for BFD, raise their own priority.
    lines: [...NETWORK_LINES, "LimitNICE=-10", "LimitRTPRIO=1"],
  },
  host: {
    title: "Host Agent",
    capabilities: AGENT_CAPABILITIES,
    families: [...SERVICE_FAMILIES, "AF_PACKET"],
    lines: [
      "ExecReload=/bin/kill -HUP $MAINPID",
      // After SIGTERM the MUXes wait 10 s for the next agent. When the server shuts down, none comes.
      "KillSignal=SIGINT",
      "RestartKillSignal=SIGTERM",
      ...NETWORK_LINES,
      "RestrictRealtime=yes",
    ],
  },
};

/** Restrictions that all processes have. */
const SANDBOX = [
  "UMask=0077",
  "NoNewPrivileges=yes",
  "ProtectSystem=strict",
  "ProtectHome=yes",
  "PrivateTmp=yes",
  "ProtectClock=yes",
  "ProtectControlGroups=yes",
  "ProtectHostname=yes",
  "ProtectKernelLogs=yes",
  "ProtectKernelModules=yes",
  "LockPersonality=yes",
  "RestrictNamespaces=yes",
  "RestrictSUIDSGID=yes",
  "SystemCallArchitectures=native",
];

const unit = (sections: Readonly<Record<string, readonly string[]>>): string =>
  Object.entries(sections)
    .map(([name, lines]) => `[${name}]\n${lines.join("\n")}\n`)
    .join("\n");

/** The folder of a service's data. systemd makes it if it can, and then takes no quotes, backslashes or colons. */
const dataLines = (folder: string): readonly string[] =>
  folder.startsWith(STATE) && !/["'\\:]/.test(folder)
    ? [`StateDirectory=${unitWord(folder.slice(STATE.length))}`, "StateDirectoryMode=0700"]
    : [`ReadWritePaths=${unitWord(folder)}`];

export interface ServiceOptions {
  readonly role: Role;
  /** "manager", "mux" or "agent". */
  readonly program: string;
  /** Name of the process in the site. */
  readonly name: string;
  /** Null: the process keeps no data. */
  readonly dataFolder: string | null;
  /** True if the process may listen at ports below 1024, as for DNS. */
  readonly hasLowPort?: boolean;
  /** True if the process runs commands of probes as other users, and ends them. */
  readonly switchesUser?: boolean;
  /** True if the process renews its certificates in the server's folder. */
  readonly isEnrolled?: boolean;
}

export function serviceUnit(options: ServiceOptions): string {
  const { role, program, name, dataFolder, hasLowPort = false, switchesUser = false, isEnrolled = false } = options;
  const { title, capabilities, families, lines } = SERVICES[role];
  const granted = [
    ...capabilities,
    ...(hasLowPort ? ["CAP_NET_BIND_SERVICE"] : []),
    ...(switchesUser ? ["CAP_SETUID", "CAP_SETGID", "CAP_KILL"] : []),
  ].join(" ");
  return unit({
    Unit: [
      `Description=Ananta ${title} ${name}`,
      "Wants=network-online.target",
      "After=network-online.target",
      // Never give up: the reason may be another server.
      "StartLimitIntervalSec=0",
    ],
    Service: [
      "Type=notify",
      // Copied files belong to root, and keys only to their owner.
      `ExecStartPre=+/bin/chown -R ${USER}: /etc/ananta`,
      `ExecStart=/usr/bin/env ananta-${program} --config /etc/ananta/${program}.json`,
      `SyslogIdentifier=ananta-${program}`,
      `User=${USER}`,
      ...(dataFolder === null ? [] : dataLines(dataFolder)),
      ...(isEnrolled ? dataLines(SERVER_FOLDER) : []),
      ...(isEnrolled && role !== "manager" ? [`InaccessiblePaths=-${SERVER_FOLDER}/ca.key`] : []),
      // Exit code 0 means that the process was asked to end, every other one that it failed.
      "Restart=on-failure",
      "RestartSec=1",
      "WatchdogSec=30",
      "TimeoutStartSec=5min",
      "TimeoutStopSec=15",
      "LimitNOFILE=65536",
      ...lines,
      `CapabilityBoundingSet=${granted}`,
      `AmbientCapabilities=${granted}`,
      `RestrictAddressFamilies=${families.join(" ")}`,
      ...SANDBOX,
    ],
    Install: ["WantedBy=multi-user.target"],
  });
}

export interface BackupOptions {
  readonly folder: string;
  /** Number of files that stay. */
  readonly keep: number;
  /** Arguments of `ananta` that say how to reach the Managers, each after a space. */
  readonly connection: string;
}

export function backupUnit({ folder, keep, connection }: BackupOptions): string {
  return unit({
    Unit: ["Description=Ananta backup", "Wants=network-online.target", "After=network-online.target"],
    Service: [
      "Type=oneshot",
      `ExecStart=/usr/bin/env ananta${connection} cluster snapshot backup ${unitArgument(folder)} --keep ${keep}`,
      "SyslogIdentifier=ananta-backup",
      `User=${USER}`,
      ...dataLines(folder),
      ...CALLS_ONLY,
      "CapabilityBoundingSet=",
      `RestrictAddressFamilies=${SERVICE_FAMILIES.join(" ")}`,
      ...SANDBOX,
    ],
  });
}

/** `schedule` is "hourly", "daily", "weekly", or a time such as "02:00" for every day. */
export function backupTimer(schedule: string): string {
  return unit({
    Unit: ["Description=Time of Ananta backups"],
    Timer: [
      `OnCalendar=${schedule.includes(":") ? `*-*-* ${schedule}` : schedule}`,
      // Each server has its own delay, so that the Managers are not asked at the same time.
      "RandomizedDelaySec=15min",
      "FixedRandomDelay=yes",
      "Persistent=yes",
    ],
    Install: ["WantedBy=timers.target"],
  });
}

/** For systemd-sysusers. */
export const USER_FILE = `u ${USER} - "Ananta" /var/lib/ananta\n`;
