/** Secrets that the first pod of a part makes, so that no key is in the chart or a manifest. */
import type { Resource } from "../api/reflector.js";
import type { Namespace } from "./namespace.js";

type Texts = Readonly<Record<string, string>>;

const convert = (data: Texts, each: (text: string) => string): Texts =>
  Object.fromEntries(Object.entries(data).map(([key, text]) => [key, each(text)]));

/** Reads the Secret, or makes it. Of two pods that make it at once, one fails and may try again. */
export async function readOrMakeSecret<Values extends Texts>(
  namespace: Namespace,
  name: string,
  make: () => Promise<Values>,
): Promise<{ readonly secret: Resource; readonly values: Values }> {
  const secret =
    (await namespace.get("secrets", name)) ??
    (await namespace.create("secrets", { metadata: { name }, immutable: true, data: convert(await make(), btoa) }));
  return { secret, values: convert(secret.data ?? {}, atob) as Values };
}
