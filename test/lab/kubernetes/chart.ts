/** Installs Ananta in the lab's cluster, and makes the plain manifests from the chart. */
import { until } from "../../kit/until.js";
import { on, shell } from "../site/commands.js";
import { apply, HELM, KUBECTL, kubectl, read, TIMEOUT } from "./cluster.js";
import { ANANTA_IMAGE, PACKAGED_CHART as CHART } from "./images.js";

export const NAMESPACE = "ananta";

/** Life of certificates. Pods renew them after half of it, which is within the deadline of a wait. */
const CERTIFICATE_SECONDS = 240;

const VALUES = {
  image: ANANTA_IMAGE,
  addresses: ["10.20.0.100-10.20.0.199", "fd00:20::100/120"],
  certificateSeconds: CERTIFICATE_SECONDS,
  findPods: true,
};

const helm = (words: string, values: object): Promise<string> =>
  on(
    "ctl",
    `${HELM} ${words} --namespace ${NAMESPACE} --timeout 280s --values - <<'END'\n${JSON.stringify(values)}\nEND`,
    300,
  );

/** `n` is the number of a folder that node.sh has made. */
const localVolume = (node: number, n: number, spec: object): object => ({
  apiVersion: "v1",
  kind: "PersistentVolume",
  metadata: { name: `node${node}-${n}` },
  spec: {
    capacity: { storage: "2Gi" },
    accessModes: ["ReadWriteOnce"],
    local: { path: `/var/lib/volumes/${n}` },
    nodeAffinity: {
      required: {
        nodeSelectorTerms: [
          { matchExpressions: [{ key: "kubernetes.io/hostname", operator: "In", values: [`node${node}`] }] },
        ],
      },
    },
    ...spec,
  },
});

/** Volumes for the Managers of release 0.3.0, on both nodes. */
export const createVolumes = (): Promise<string> =>
  apply(
    ...[0, 1, 2].map((n) =>
      localVolume(1 + (n % 2), n, { claimRef: { namespace: NAMESPACE, name: `data-ananta-manager-${n}` } }),
    ),
  );

/** A storage class with three volumes on each node. */
export const createStorageClass = (name: string): Promise<string> =>
  apply(
    {
      apiVersion: "storage.k8s.io/v1",
      kind: "StorageClass",
      metadata: { name },
      provisioner: "kubernetes.io/no-provisioner",
      volumeBindingMode: "WaitForFirstConsumer",
    },
    ...[1, 2].flatMap((node) => [0, 1, 2].map((n) => localVolume(node, n, { storageClassName: name }))),
  );

/** Also upgrades, without the former values. */
export const beginInstall = (values: object, chart = CHART): Promise<string> =>
  helm(`upgrade --install ananta ${chart} --create-namespace`, { ...VALUES, ...values });

export async function install(values: object = {}, chart = CHART): Promise<void> {
  await beginInstall(values, chart);
  await rolledOut();
}

export const beginUpgrade = (values: object): Promise<string> => helm(`upgrade ananta ${CHART} --reuse-values`, values);

/** Changes some values. Resolves when all pods have them. */
export async function upgrade(values: object): Promise<void> {
  await beginUpgrade(values);
  await rolledOut();
}

export const render = (values: object, chart = CHART): Promise<string> =>
  helm(`template ananta ${chart} --kube-version 1.34`, { ...VALUES, ...values });

/** Applies the chart as Argo CD does. */
export async function sync(values: object, chart = CHART): Promise<void> {
  const rendered = await render(values, chart);
  await on("ctl", `${KUBECTL} apply --server-side --force-conflicts -f - <<'END'\n${rendered}\nEND`);
}

/** Takes the last upgrade back. */
export async function rollBack(): Promise<void> {
  await on("ctl", `${HELM} rollback ananta --namespace ${NAMESPACE}`);
  await rolledOut();
}

export async function uninstall(): Promise<void> {
  await on("ctl", `${HELM} uninstall ananta --namespace ${NAMESPACE} --ignore-not-found`);
  await kubectl(`wait pod --all --namespace ${NAMESPACE} --for delete ${TIMEOUT}`);
}

/** Also deletes all that the site has stored in its namespace. */
export async function removeAll(): Promise<void> {
  await uninstall();
  await kubectl(`delete secrets,configmaps,events --all --namespace ${NAMESPACE}`);
}

/** Waits for ready pods, and for a site without a problem. SNAT ports may still wait after a rebuild. */
export async function untilHealthy(): Promise<void> {
  await rolledOut();
  await until("a healthy site", async () => {
    await inKeeper(
      `node -e 'http.get("http://127.0.0.1:7490/readyz", (got) => process.exit(+(got.statusCode > 200)))'`,
    );
    const { problems } = JSON.parse(await ananta("status -o json || true")) as { problems: readonly string[] };
    const others = problems.filter((text) => !text.startsWith("no SNAT ports are granted"));
    if (others.length > 0) throw new Error(others.join("\n"));
    return true;
  });
}

export const rolledOut = (): Promise<string> =>
  kubectl(`rollout status deployment,statefulset,daemonset --namespace ${NAMESPACE} --timeout 280s`, 600);

/** Stops all replicas of the controller for the time of `work`. */
export async function withoutController(work: () => Promise<unknown>): Promise<void> {
  const controller = `deployment ananta-controller --namespace ${NAMESPACE}`;
  const replicas = await kubectl(`get ${controller} -o jsonpath={.spec.replicas}`);
  await kubectl(`scale ${controller} --replicas 0`);
  try {
    await kubectl(
      `wait pod -l app.kubernetes.io/component=controller --namespace ${NAMESPACE} --for delete ${TIMEOUT}`,
    );
    await work();
  } finally {
    await kubectl(`scale ${controller} --replicas ${replicas}`);
    await rolledOut();
  }
}

export const inKeeper = (command: string): Promise<string> =>
  kubectl(`exec --namespace ${NAMESPACE} deploy/ananta-keeper -- ${command}`);

/** Runs the command line `ananta` as the operator of the site inside the cluster. */
export const ananta = (words: string): Promise<string> => inKeeper(`ananta ${words}`);

interface PartPod {
  readonly metadata: { readonly name: string; readonly uid: string };
  readonly spec: { readonly nodeName?: string };
  readonly status: { readonly podIP?: string };
}

export const podsOf = async (part: string): Promise<readonly PartPod[]> =>
  (await read<{ items: readonly PartPod[] }>(`pods -n ${NAMESPACE} -l app.kubernetes.io/component=${part}`)).items;

const MANIFESTS = {
  inside: { title: "Ananta inside the cluster", set: "addresses={192.0.2.10-192.0.2.19}" },
  outside: { title: "Nodes that join a site outside the cluster", set: "site.managers={192.0.2.1:7400}" },
};

/** Returns the text of each manifest by its path. */
export async function manifests(): Promise<ReadonlyMap<string, string>> {
  const texts = new Map<string, string>();
  for (const [name, { title, set }] of Object.entries(MANIFESTS)) {
    const rendered = await shell(
      `${HELM} template ananta kubernetes/chart --namespace ${NAMESPACE} --kube-version 1.34 --include-crds --set '${set}'`,
    );
    const head = `# ${title} (docs/reference/kubernetes.md).
# \`npm run lab -- kubernetes manifests\` makes this file from the chart.
apiVersion: v1
kind: Namespace
metadata: { name: ${NAMESPACE}, labels: { pod-security.kubernetes.io/enforce: privileged } }
`;
    texts.set(`kubernetes/manifests/${name}.yaml`, head + rendered.replace(/^# Source: .*\n/gm, ""));
  }
  return texts;
}
