/**
 * [pure] Keeps web pages from calling the API through an operator's browser, which reaches a Manager in plain text on
 * loopback and may have a client certificate. An address typed into the browser passes.
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { show } from "../../../lib/objects/problems.js";
import type { HttpCall } from "../../../lib/rpc/http.js";

const IP_ADDRESS = /^(\[.*\]|\d+\.\d+\.\d+\.\d+)$/;

const hostOf = (address: string): string => address.toLowerCase().replace(/:\d*$/, "");

/** Throws PERMISSION_DENIED. `ownAddress` is the configured "host:port" of this API. */
export function refuseWebPages(
  call: Pick<HttpCall, "header" | "identity">,
  ownAddress: string,
  authority = call.header("host"),
): void {
  if (call.header("origin") !== undefined || (call.header("sec-fetch-site") ?? "none") !== "none")
    throw new AnantaError("PERMISSION_DENIED", "web pages may not call this API; send no header Origin");
  // With DNS rebinding, a page sends no Origin, so check the host name. With TLS the browser's own check stops it.
  const host = hostOf(authority ?? "localhost");
  if (call.identity !== null || IP_ADDRESS.test(host) || host === "localhost" || host === hostOf(ownAddress)) return;
  throw new AnantaError(
    "PERMISSION_DENIED",
    `in plain text this Manager does not answer to the name ${show(host)}; use its IP address, or TLS`,
  );
}
