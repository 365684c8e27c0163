/** Reads all pages of a list of objects, for commands that do not show which replica answered or when. */
import type { CallOptions, Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import type { ananta } from "../../proto/gen/wire.js";

export async function readObjects(
  client: Client,
  request: ananta.v1.ListRequest.$Properties,
  options?: CallOptions,
): Promise<readonly DecodedObject[]> {
  return (await client.readPages(operator.list, request, options)).pages.flatMap(({ objects }) => objects);
}
