/** The field `tokenFile` of a kubeconfig's user, which the official client ignores. */
import { readFile } from "node:fs/promises";
import { dirname, resolve } from "node:path";
import { parse } from "yaml";
import { AnantaError } from "../../lib/core/errors.js";
import { messageOf } from "./api.js";

interface Kubeconfig {
  readonly users?: readonly { readonly name?: string; readonly user?: { readonly tokenFile?: string } }[];
}

/**
 * Returns a function that reads the present token, or null if the user has no such file. As in client-go, the last
 * token stays while the file is missing or empty. Throws INVALID_ARGUMENT if the first read fails.
 */
export async function openTokenFile(kubeconfig: string, user?: string): Promise<(() => Promise<string>) | null> {
  const { users } = parse(await readFile(kubeconfig, "utf8")) as Kubeconfig;
  const written = users?.find(({ name }) => name === user)?.user?.tokenFile;
  if (!written) return null;
  const path = resolve(dirname(kubeconfig), written);
  const read = async (): Promise<string> => {
    const text = (await readFile(path, "utf8")).trim();
    if (text === "") throw new Error(`${path} is empty`);
    return text;
  };
  let token = await read().catch((caught: unknown) => {
    throw new AnantaError("INVALID_ARGUMENT", `cannot read the tokenFile of ${kubeconfig}: ${messageOf(caught)}`);
  });
  return async () => (token = await read().catch(() => token));
}
