/**
 * [pure] Reads the identity of a pod or container from `/proc/PID/cgroup`. Every runtime names a process's cgroup after
 * them, in cgroup v1 and v2:
 *
 *     kubelet, cgroupfs   /kubepods/burstable/pod<uid>/<container>
 *     kubelet, systemd    /kubepods.slice/.../kubepods-burstable-pod<uid with _>.slice/cri-containerd-<container>.scope
 *     Docker              /docker/<container>, /system.slice/docker-<container>.scope
 *     Podman              /libpod_parent/libpod-<container>, /machine.slice/libpod-<container>.scope/container
 *
 * A reader with a cgroup namespace of its own sees "/.." instead of the beginning that it shares with the process. The
 * patterns therefore need no beginning.
 */

/** The UID of a static pod is a hash without hyphens. */
const POD = /[/-]pod([0-9a-f]{8}(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12}|[0-9a-f]{32})(?=\.slice|[/:]|$)/gm;
const CONTAINER = /[/-]([0-9a-f]{64})(?=\.scope|\/|$)/gm;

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
