/**
 * systemd units of a site's processes. Each process has only the capabilities that its role needs. It reports readiness
 * and liveness to systemd (`lib/runtime/supervisor.ts`), which restarts it when it fails or hangs.
 */
import { unitArgument, unitWord } from "../../lib/core/quoting.js";
import { AGENT_CAPABILITIES } from "../../agent/server-check.js";
import { certificateFileOf, roleFolderOf, SERVER_FILES, SERVER_FOLDER } from "../../lib/identity/server-folder.js";
import { isKeyedRole } from "../../lib/tls/role-keys.js";
import { EXIT_FINAL } from "../../lib/runtime/supervisor.js";
import { MUX_CAPABILITIES } from "../../mux/server-check.js";
import { EXIT } from "../terminal/exit-codes.js";
import type { Role } from "./site-schema.js";
import { ownershipLines, USER, userOf } from "./users.js";

/** Parent of all data folders. systemd makes folders below it, with the right owner. */
const STATE = "/var/lib/";

const SERVICE_FAMILIES = ["AF_UNIX", "AF_INET", "AF_INET6", "AF_NETLINK"];

interface RoleService {
  readonly title: string;
  readonly capabilities: readonly string[];
  readonly families: readonly string[];
  /** Extra lines for the [Service] section of this role. */
  readonly lines: readonly string[];
}

/** Restrictions for processes that use only files and sockets. V8 needs @pkey (memory protection keys). */
const CALLS_ONLY = [
  "PrivateDevices=yes",
  "RestrictRealtime=yes",
  "ProtectKernelTunables=yes",
  "SystemCallFilter=@system-service @pkey",
  "SystemCallErrorNumber=EPERM",
];

/** For MUX and Host Agent, which use a tap device and set sysctls of their own interfaces. */
const NETWORK_LINES = [
  "DevicePolicy=closed",
  "DeviceAllow=/dev/net/tun rw",
  // With the units' capabilities, these system calls could access files and processes of other users.
  "SystemCallFilter=~@mount @debug @swap fanotify_init open_by_handle_at process_vm_readv process_vm_writev",
  "SystemCallErrorNumber=EPERM",
];

const SERVICES: Readonly<Record<Role, RoleService>> = {
  manager: {
    title: "Manager",
    capabilities: [],
    families: SERVICE_FAMILIES,
    lines: [
      // Disk I/O of the Raft log could block all four of libuv's default threads.
      "Environment=UV_THREADPOOL_SIZE=8",
      // This file sets ANANTA_BOOTSTRAP=true or ANANTA_JOIN=true for a replica's first start, and only for that one.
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
    // The process that maintains the VIPs' routes, and the BFD thread, raise their own priority.
    lines: [...NETWORK_LINES, "LimitNICE=-10", "LimitRTPRIO=1"],
  },
  host: {
    title: "Host Agent",
    capabilities: AGENT_CAPABILITIES,
    families: [...SERVICE_FAMILIES, "AF_PACKET"],
    lines: [
      "ExecReload=/bin/kill -HUP $MAINPID",
      // After SIGTERM, MUXes wait 10 s for the agent to restart. A stop sends SIGINT, as no restart follows.
      "KillSignal=SIGINT",
      "RestartKillSignal=SIGTERM",
      ...NETWORK_LINES,
      "RestrictRealtime=yes",
    ],
  },
};

/**
 * Protects a process when a backend service overloads its server. The process keeps at least a fifth of the CPU time,
 * even against health check commands, which share its CPU weight.
 */
const PRIORITY = ["Nice=-10", "CPUWeight=400", "MemorySwapMax=0", "OOMScoreAdjust=-900"];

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

/** Makes a data folder writable. StateDirectory also creates it, but allows no quotes, backslashes or colons. */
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
  /** True if the process runs commands as other users, and must be able to kill them. */
  readonly switchesUser?: boolean;
  /** Folder in which the process renews its certificates. */
  readonly serverFolder?: string | undefined;
  /** Paths in /etc/ananta that the process must read. Undefined: all roles share one user. */
  readonly ownPaths?: readonly string[] | undefined;
}

export function serviceUnit(options: ServiceOptions): string {
  const { role, program, name, dataFolder, hasLowPort = false, switchesUser = false, serverFolder, ownPaths } = options;
  const user = ownPaths === undefined ? USER : userOf(role);
  const hidden = serverFolder === SERVER_FOLDER ? `${SERVER_FOLDER}/${SERVER_FILES.caKey}` : SERVER_FOLDER;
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
      // Restart without limit: the cause of a failure may be on another server.
      "StartLimitIntervalSec=0",
    ],
    Service: [
      "Type=notify",
      ...ownershipLines(user, ownPaths),
      `ExecStart=/usr/bin/env ananta-${program} --config /etc/ananta/${program}.json`,
      `SyslogIdentifier=ananta-${program}`,
      `User=${user}`,
      ...(dataFolder === null ? [] : dataLines(dataFolder)),
      ...(serverFolder === undefined ? [] : dataLines(serverFolder)),
      ...(serverFolder === undefined || role === "manager" ? [] : [`InaccessiblePaths=-${hidden}`]),
      // Exit code 0 means that the process was asked to end, every other one that it failed.
      "Restart=on-failure",
      "RestartSec=1",
      // Long, because a restart does not help a process that is only slow, and eBPF keeps forwarding meanwhile.
      "WatchdogSec=2min",
      ...PRIORITY,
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
  /** Number of backups to keep. */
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

/** Runs `ananta sync-keys` as root: at each boot, and when `keysPath` sees a change. */
export const KEYS_UNIT = unit({
  Unit: [
    "Description=Ananta keys",
    `ConditionPathExists=${SERVER_FOLDER}`,
    "After=ananta-mux.service ananta-agent.service",
    "StartLimitIntervalSec=0",
  ],
  Service: [
    "ExecStart=/usr/bin/env ananta sync-keys --unattended",
    "SyslogIdentifier=ananta-keys",
    "Restart=on-failure",
    "RestartSec=15",
    // After a downgrade, `sync-keys` may be an unknown command. That is no failure.
    `SuccessExitStatus=${EXIT.usage}`,
    `RestartPreventExitStatus=${EXIT.unhealthy}`,
    "Nice=10",
  ],
  Install: ["WantedBy=multi-user.target"],
});

/** Returns the path unit that starts `KEYS_UNIT` when key files change. `roles`: those that run on the server. */
export function keysPath(roles: readonly Role[]): string {
  const { ca, level, managers } = SERVER_FILES;
  const ofRoles = roles.filter(isKeyedRole).flatMap((role) => {
    const names = roles.includes("manager") ? [level] : [level, ca, managers, certificateFileOf(role)];
    return names.map((name) => `${roleFolderOf(SERVER_FOLDER, role)}/${name}`);
  });
  return unit({
    Unit: ["Description=Changes of Ananta's keys"],
    Path: [`${SERVER_FOLDER}/${ca}`, `${SERVER_FOLDER}/${level}`, ...ofRoles].map((path) => `PathChanged=${path}`),
    Install: ["WantedBy=multi-user.target"],
  });
}
