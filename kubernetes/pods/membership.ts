/** How a pod joins its site: through the keeper for a site inside the cluster, or with a token for one outside. */
import { randomBytes } from "node:crypto";
import { readdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { type JoinOptions, joinSite, leaveSite, trustPin } from "../../lib/enrolment/enrol.js";
import { AnantaError } from "../../lib/core/errors.js";
import { parseToken } from "../../lib/core/join-token.js";
import { newKey } from "../../lib/tls/key-proof.js";
import { fail } from "../../lib/runtime/lifecycle.js";
import { identitySettings, readServer, SERVER_FILES, writeServerFile } from "../../lib/identity/server-folder.js";
import { ifAbsent } from "../../lib/runtime/node/file-errors.js";
import { setPeerRule } from "../../lib/tls/peer-rule.js";
import type { ControllerEnv } from "../pause.js";
import { siteOperatorAsIssuer } from "./certificate-request.js";
import { IDENTITY_FOLDER, serverNameOf, signerOf } from "./identities.js";
import type { Namespace } from "./namespace.js";
import { DATA_FOLDER, type PodSettings } from "./part-settings.js";
import { keepCertificate } from "./pod-certificate.js";
import { readOrMakeSecret } from "./secrets.js";

export interface Membership {
  /** Resolves when the pod has a certificate that will be renewed. `tls` has the settings that use it. */
  join(): Promise<{ readonly clusterId: string; readonly tls: object }>;
  /** Called when the part has been removed from the node for good. */
  leave(): Promise<void>;
}

export function insideSite(
  env: ControllerEnv,
  namespace: Namespace,
  pod: PodSettings,
  signal: AbortSignal,
): Membership {
  return {
    join: async () => {
      const issue = siteOperatorAsIssuer(env, namespace.api, signerOf(namespace.name), pod.pod, signal);
      const options = { namespace, folder: IDENTITY_FOLDER, issue, enforce: setPeerRule, fail };
      const clusterId = await keepCertificate(env, options, signal);
      return { clusterId, tls: { tls: "required", certificates: IDENTITY_FOLDER } };
    },
    leave: () => Promise.resolve(),
  };
}

/** Returns a function that joins the site. Each call asks the next Manager of the list. */
function joiner({ managers }: PodSettings, token: string) {
  let attempts = 0;
  return (server: Pick<JoinOptions, "folder" | "name" | "address" | "roles">) =>
    joinSite({ ...server, token, endpoint: managers[attempts++ % managers.length] ?? "" });
}

/** After a CA rotation a new token has another pin. Renames the old pin's folder, so that the node keeps its key. */
async function takeFormerFolder(folder: string, pin: string, { managers }: PodSettings): Promise<void> {
  const names = (await readdir(DATA_FOLDER).catch(ifAbsent([]))).filter((name) => name.startsWith("server-"));
  for (const former of names.map((name) => join(DATA_FOLDER, name))) {
    if (readServer(former) === null || !(await trustPin(former, pin, managers))) continue;
    await rm(folder, { recursive: true, force: true });
    return rename(former, folder);
  }
}

/** The node joins as a server with the role host. Its key stays on the node, and the agent renews the certificate. */
export function hostOutside(pod: PodSettings, token: string): Membership {
  const { pin } = parseToken(token);
  const folder = join(DATA_FOLDER, `server-${pin}`);
  const server = { folder, name: serverNameOf(pod.node), address: pod.nodeAddresses[0] ?? "" };
  const joinAs = joiner(pod, token);
  return {
    join: async () => {
      if (readServer(folder) === null) await takeFormerFolder(folder, pin, pod);
      const { clusterId } = readServer(folder) ?? (await joinAs({ ...server, roles: ["host"] }));
      return { clusterId, tls: identitySettings(folder, "host") };
    },
    leave: async () => {
      await leaveSite({ folder, timeoutMs: 3_000 }).catch((cause: unknown) => {
        const message = `the site was not told; run there: ananta server remove ${server.name} --keep-token`;
        throw new AnantaError("UNAVAILABLE", message, {}, { cause });
      });
      await rm(folder, { recursive: true, force: true });
    },
  };
}

/**
 * All replicas of the controller are one server with the role operator, whose key is in a Secret. Only the first join
 * needs a valid token, because the site reissues the certificate of a known key. The controller renews the certificate.
 */
export function operatorOutside(namespace: Namespace, pod: PodSettings, token: string): Membership {
  const folder = IDENTITY_FOLDER;
  const joinAs = joiner(pod, token);
  return {
    join: async () => {
      const { values } = await readOrMakeSecret(namespace, "ananta-controller", () =>
        Promise.resolve({
          key: newKey(),
          name: `kubernetes-${randomBytes(4).toString("hex")}`,
          address: pod.nodeAddresses[0] ?? "",
        }),
      );
      const { key, name, address } = values;
      await writeServerFile(folder, SERVER_FILES.key, key);
      const { clusterId } = await joinAs({ folder, name, address, roles: ["operator"] });
      return { clusterId, tls: identitySettings(folder, "operator") };
    },
    leave: () => Promise.resolve(),
  };
}
