/** Secrets that the first pod of a part makes, so that no key is in the chart or a manifest. */
import { hasStatus, type KubernetesApi, NOT_FOUND } from "../api/api.js";

/** Reads the Secret, or makes it. Of two pods that make it at once, one fails and may try again. */
export async function readOrMakeSecret<Key extends string>(
  api: KubernetesApi,
  { namespace, name }: { readonly namespace: string; readonly name: string },
  make: () => Promise<Record<Key, string>>,
): Promise<Record<Key, string>> {
  const convert = (data: Record<Key, string>, each: (text: string) => string): Record<Key, string> =>
    Object.fromEntries(Object.entries<string>(data).map(([key, text]) => [key, each(text)])) as Record<Key, string>;
  const secrets = `/api/v1/namespaces/${namespace}/secrets`;
  const secret = await api.request("GET", `${secrets}/${name}`).catch(async (caught: unknown) => {
    if (!hasStatus(caught, NOT_FOUND)) throw caught;
    return api.request("POST", secrets, { metadata: { name }, immutable: true, data: convert(await make(), btoa) });
  });
  return convert((secret as { data: Record<Key, string> }).data, atob);
}
