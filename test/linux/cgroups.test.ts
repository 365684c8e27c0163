/** The owner of a process, from the cgroups that runtimes give it. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { expect, it, onTestFinished } from "vitest";
import { ownerIn } from "../../agent/kernel/containers/cgroups.js";
import { containerName } from "../../agent/kernel/containers/names.js";

const UID = "2c48913c-b29f-11e7-9350-020968147796";
const ESCAPED = UID.replaceAll("-", "_");
const [ID, OTHER] = ["ab".repeat(32), "cd".repeat(32)];
const NODE = "12".repeat(32);
const SLICE = `kubepods-burstable.slice/kubepods-burstable-pod${ESCAPED}.slice`;

it.each([
  ["containerd, v1, cgroupfs", `4:memory:/kubepods/burstable/pod${UID}/${ID}\n0::/\n`, UID],
  ["containerd, v2, systemd", `0::/kubepods.slice/${SLICE}/cri-containerd-${ID}.scope\n`, UID],
  ["a guaranteed pod", `0::/kubepods.slice/kubepods-pod${ESCAPED}.slice/cri-containerd-${ID}.scope\n`, UID],
  ["drivers that differ", `0::/system.slice/kubepods-burstable-pod${ESCAPED}.slice:cri-containerd:${ID}\n`, UID],
  ["CRI-O", `0::/kubepods.slice/${SLICE}/crio-${ID}.scope/container\n`, UID],
  ["a reader with its own namespace", `0::/../../pod${UID}/${ID}\n`, UID],
  ["a static pod", `0::/kubepods/burstable/pod${"e1".repeat(16)}/${ID}\n`, "e1".repeat(16)],
  ["a node that is a container", `4:memory:/docker/${NODE}/kubepods/pod${UID}/${ID}\n`, UID],
  ["Docker, cgroupfs", `4:memory:/docker/${ID}\n`, ID],
  ["Docker, systemd", `0::/system.slice/docker-${ID}.scope\n`, ID],
  ["Docker, seen from a container", `0::/../${ID}\n`, ID],
  ["Podman, cgroupfs", `0::/libpod_parent/libpod-${ID}\n`, ID],
  ["a pod of Podman", `0::/machine.slice/machine-libpod_pod_${OTHER}.slice/libpod-${ID}.scope/container\n`, ID],
  ["a pod of Podman, cgroupfs", `0::/libpod_parent/${OTHER}/libpod-${ID}\n`, ID],
  ["a container with a cgroup named after a pod", `0::/docker/${ID}/kubepods/pod${UID}\n`, ID],
  ["a container with a cgroup named after another", `0::/machine.slice/libpod-${ID}.scope/${OTHER}\n`, ID],
  ["a pod with a cgroup named after another", `0::/kubepods/pod${UID}/${ID}/pod${"e1".repeat(16)}\n`, UID],
  ["hierarchies that disagree", `5:name=own:/pod${UID}\n4:memory:/docker/${ID}\n`, undefined],
  ["a service", "0::/system.slice/containerd.service\n", undefined],
  ["a process that has ended", "", undefined],
])("%s", (_, cgroups, identity) => {
  expect(ownerIn(cgroups, new Set([NODE]))?.identity).toBe(identity);
});

it("a container has the name in its runtime's files, else its short id", () => {
  const folder = mkdtempSync(`${tmpdir()}/ananta-names-`);
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const write = (where: string, file: string, content: unknown): void => {
    mkdirSync(`${folder}/${where}`, { recursive: true });
    writeFileSync(`${folder}/${where}/${file}`, JSON.stringify(content));
  };
  write(`docker/containers/${ID}`, "config.v2.json", { Name: "/web" });
  write("containers/storage/overlay-containers", "containers.json", "of another format");
  write("containers/storage/overlay-containers", "volatile-containers.json", [{ id: OTHER, names: ["db"] }]);
  expect([ID, OTHER, "ef".repeat(32)].map((id) => containerName(id, folder))).toEqual(["web", "db", "efefefefefef"]);
});
