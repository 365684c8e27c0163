/** Creates join tokens. The secret is generated here, and the Managers get only its hash. */
import { randomBytes } from "node:crypto";
import type { Client } from "../client/client.js";
import { servers } from "../client/methods.js";
import { AnantaError } from "../core/errors.js";
import { type ServerRole, TOKEN_ID_BYTES, TOKEN_SECRET_BYTES, tokenText } from "../core/join-token.js";
import { secretHashOf } from "../tls/key-proof.js";

/** Default port of the Managers' API. */
export const API_PORT = 7_400;

const OLDER_MANAGER = "the Manager knows no tokens of tenants; upgrade the site";
const LIFE_SECONDS = 86_400;

export interface TokenOptions {
  /** Default: all roles. */
  readonly roles?: readonly ServerRole[] | undefined;
  /** Default: one day. */
  readonly lifeSeconds?: number | undefined;
  /** Default 0: any number of servers. */
  readonly usesMax?: number | undefined;
  /** Number of servers that may get the role manager. Default 0: any number. */
  readonly managersMax?: number | undefined;
  /** Restricts the roles operator and host to this tenant. Default: all tenants. */
  readonly tenant?: string | undefined;
}

export interface CreatedToken {
  readonly id: string;
  readonly text: string;
  readonly expiresAtMs: number;
  /** Command line with which a server joins. */
  readonly joinCommand: string;
}

export async function createToken(client: Client, options: TokenOptions = {}): Promise<CreatedToken> {
  const { roles = [], lifeSeconds = LIFE_SECONDS, usesMax = 0, managersMax = 0, tenant = "" } = options;
  const id = randomBytes(TOKEN_ID_BYTES).toString("hex");
  const secret = randomBytes(TOKEN_SECRET_BYTES).toString("hex");
  const request = {
    id,
    secretHash: secretHashOf(secret),
    roles: [...roles],
    lifeSeconds,
    usesMax,
    managersMax,
    tenant,
  };
  const { token, pin, apiAddress } = (await client.changeAgain(servers.createToken, request)).response;
  // An older Manager ignores `tenant`, and has created an unrestricted token. Throwing discards its secret.
  if (tenant !== "" && token?.tenant !== tenant) throw new AnantaError("FAILED_PRECONDITION", OLDER_MANAGER);
  const text = tokenText({ id, secret, pin });
  const port = `:${API_PORT}`;
  // Omit the default port, and with it the brackets of an IPv6 address, which a shell would expand.
  const endpoint = apiAddress.endsWith(port) ? apiAddress.slice(0, -port.length).replaceAll(/[[\]]/g, "") : apiAddress;
  return { id, text, expiresAtMs: token?.expiresAtMs ?? 0, joinCommand: `ananta join ${endpoint} ${text}` };
}
