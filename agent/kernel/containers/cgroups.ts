/**
 * [pure] Reads the identity of a pod or container from `/proc/PID/cgroup`. Every runtime puts that identity into the
 * name of a process's cgroup, in cgroup v1 and v2:
 *
 *     kubelet, cgroupfs   /kubepods/burstable/pod<uid>/<container>
 *     kubelet, systemd    /kubepods.slice/.../kubepods-burstable-pod<uid with _>.slice/cri-containerd-<container>.scope
 *     Docker              /docker/<container>, /system.slice/docker-<container>.scope
 *     Podman              /libpod_parent/libpod-<container>, /machine.slice/libpod-<container>.scope/container
 *
 * A reader in its own cgroup namespace sees "/.." instead of the path prefix that it shares with the process. The
 * patterns therefore do not depend on that prefix.
 */

/** Matches a pod's UID in a cgroup path. The UID of a static pod is a hash without hyphens. */
const POD = /[/-]pod([0-9a-f]{8}(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12}|[0-9a-f]{32})(?=\.slice|[/:]|$)/gm;
/** Matches a container id in a cgroup path. It skips the id of a Podman pod, which has no process of its own. */
const CONTAINER = /(?<!libpod_parent)[/-]([0-9a-f]{64})(?=\.scope|\/|$)/gm;

export interface Owner {
  readonly kind: "pod" | "container";
  /** UID of the pod, or id of the container. */
  readonly identity: string;
}

/** All pods and containers that the text names: pods before containers, and inner ones before outer ones. */
export function ownersIn(cgroups: string): readonly Owner[] {
  const all = (kind: Owner["kind"], pattern: RegExp): Owner[] =>
    [...cgroups.matchAll(pattern)].reverse().map(([, id = ""]) => ({ kind, identity: id.replaceAll("_", "-") }));
  return [...all("pod", POD), ...all("container", CONTAINER)];
}

/**
 * Returns the outermost owner that is not in `enclosing`: the runtime chose that name, whereas a container that manages
 * its own cgroups can choose the names below. Null: there is none, or the v1 hierarchies name different owners.
 */
export function ownerIn(cgroups: string, enclosing: ReadonlySet<string>): Owner | null {
  const ofLine = (line: string): Owner | undefined => {
    for (const { 0: folder, index } of line.matchAll(/\/[^/]*/g)) {
      const owner = ownersIn(line.slice(0, index + folder.length)).find(({ identity }) => !enclosing.has(identity));
      if (owner !== undefined) return owner;
    }
    return undefined;
  };
  const [first = null, ...others] = cgroups.split("\n").flatMap((line) => ofLine(line) ?? []);
  return others.every(({ identity }) => identity === first?.identity) ? first : null;
}
