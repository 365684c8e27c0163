import { AnantaError } from "../core/errors.js";

/** True for "host:port" with a port from 1 to 65535. IPv6 addresses are in brackets. Web addresses are refused. */
export function isEndpoint(text: string): boolean {
  const [, host = "", digits] = /^(.+):([0-9]{1,5})$/.exec(text) ?? [];
  const port = Number(digits ?? 0);
  return port >= 1 && port <= 65_535 && !/^[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*$|^https?:/i.test(host);
}

/** Removes duplicates. Throws INVALID_ARGUMENT when the list is empty, or an item is not "host:port". */
export function checkEndpoints(endpoints: readonly string[]): readonly string[] {
  if (endpoints.length === 0) throw new AnantaError("INVALID_ARGUMENT", "no endpoint is given");
  const wrong = endpoints.find((endpoint) => !isEndpoint(endpoint));
  if (wrong !== undefined)
    throw new AnantaError("INVALID_ARGUMENT", `"${wrong}" is not host:port; write for example 127.0.0.1:7401`);
  return [...new Set(endpoints)];
}
