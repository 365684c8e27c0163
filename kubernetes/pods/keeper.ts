/**
 * `ananta-kubernetes keep`: the operator of a site inside the cluster. It is the only process with the key of the
 * authority. It signs without the Managers, which need their certificates to start. While it is away, new pods wait.
 */
import { z } from "zod";
import { connect } from "../../lib/client/index.js";
import { rangeProblem } from "../../lib/core/address-range.js";
import { type Running, startWithOperations } from "../../lib/runtime/lifecycle.js";
import { CERTIFICATE_SECONDS } from "../../lib/runtime/node/enrolment/server-folder.js";
import { managerAddresses, processFields, processName } from "../../lib/runtime/setting-parts.js";
import { readSettings } from "../../lib/runtime/settings.js";
import { messageOf } from "../api/api.js";
import { Reflector, type Resource } from "../api/reflector.js";
import { type ControllerEnv, pause, persist } from "../pause.js";
import { Authority } from "./authority.js";
import { keepCertificate, publicKeyOf } from "./certificate-request.js";
import { IDENTITY_FOLDER, serverNameOf, TRUST_DOMAIN } from "./identities.js";
import { apiOfPod } from "./service-account.js";
import { FormerNodes, prepareSite } from "./site-upkeep.js";

const range = z.string().superRefine((text, context) => {
  const problem = rangeProblem(text);
  if (problem !== null) context.addIssue({ code: "custom", message: problem });
});

const keeperSettings = z.object({
  namespace: processName,
  managers: managerAddresses,
  addresses: z.array(range).default([]),
  certificateSeconds: z.number().min(CERTIFICATE_SECONDS.min).max(CERTIFICATE_SECONDS.max),
  opsAddress: processFields.opsAddress,
});

/** Time in ms between two searches for hosts without a node. */
const ROUND_MS = 10_000;

export async function startKeeper(env: ControllerEnv, argv: readonly string[]): Promise<Running> {
  const settings = readSettings(keeperSettings, { argv, env: process.env });
  const api = apiOfPod();
  const end = new AbortController();
  const { signal } = end;
  const done = { signing: false, site: false };

  const work = async (): Promise<void> => {
    const authority = await persist(env, signal, "cannot open the authority", () => Authority.open(env, api, settings));
    if (authority === null) return;
    void authority.sign(signal, () => (done.signing = true));
    const identity = { trustDomain: TRUST_DOMAIN, role: "operator", tenant: null, name: "keeper" } as const;
    await keepCertificate(env, IDENTITY_FOLDER, (key) => authority.issue(identity, publicKeyOf(key)), signal);
    if (signal.aborted) return;
    const client = connect({ endpoints: settings.managers, certificates: IDENTITY_FOLDER });
    await persist(env, signal, "cannot prepare the site", () => prepareSite(client, settings.addresses));
    done.site = true;
    const read = ({ metadata }: Resource): string => serverNameOf(metadata.name);
    const nodes = new Reflector(env, api, { path: "/api/v1/nodes", read, changed: () => undefined });
    await new Promise<void>((listed) => void nodes.run(signal, listed));
    const former = new FormerNodes(client, env.log);
    while (!signal.aborted) {
      await former.remove(new Set(nodes.items.values())).catch((caught: unknown) => {
        env.log.warn("cannot remove former nodes", { error: messageOf(caught) });
      });
      await pause(env.clock, ROUND_MS, signal);
    }
  };

  const component = {
    start: () => Promise.resolve(void work()),
    stop: () => {
      end.abort();
      return Promise.resolve();
    },
  };
  return startWithOperations(component, {
    metrics: [],
    ready: () => [
      { name: "signing", ok: done.signing, reason: "the authority or the requests have not been read yet" },
      { name: "site", ok: done.site, reason: "the Managers do not have the AddressPool yet" },
    ],
    address: settings.opsAddress,
    mayListenBeyondLoopback: true,
  });
}
