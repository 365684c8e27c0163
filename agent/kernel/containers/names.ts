/** Reads the name of a container from the files of Docker and Podman. Only root may read them. */
import { readFileSync } from "node:fs";
import { z } from "zod";
import { orNull } from "../../../lib/core/errors.js";

const ofDocker = z.object({ Name: z.string() });
const ofPodman = z.array(z.object({ id: z.string(), names: z.array(z.string()).default([]) }));
/** Files in which Podman lists its containers. The second has those that were started with --rm. */
const PODMAN_LISTS = ["containers.json", "volatile-containers.json"];
/** Length of the short container id that Docker and Podman print. */
const SHORT_ID_LENGTH = 12;

/** Returns the container's name, else its short id. `folder`: parent of Docker's and Podman's data folders. */
export function containerName(id: string, folder = "/var/lib"): string {
  const docker = read(`${folder}/docker/containers/${id}/config.v2.json`, ofDocker)?.Name.replace(/^\//, "");
  if (docker) return docker;
  for (const list of PODMAN_LISTS) {
    const containers = read(`${folder}/containers/storage/overlay-containers/${list}`, ofPodman);
    const podman = containers?.find((container) => container.id === id)?.names[0];
    if (podman) return podman;
  }
  return id.slice(0, SHORT_ID_LENGTH);
}

function read<Content>(path: string, schema: z.ZodType<Content>): Content | undefined {
  return orNull(() => schema.parse(JSON.parse(readFileSync(path, "utf8")))) ?? undefined;
}
