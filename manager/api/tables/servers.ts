/** Methods for servers and tokens (proto/ananta/v1/servers.proto). */
import { ananta } from "../../../proto/gen/wire.js";
import { OPERATORS, READERS } from "../access/rights.js";
import * as credentials from "../servers/credentials.js";
import * as enrolment from "../servers/enrolment-service.js";
import * as rotation from "../servers/rotation.js";
import * as servers from "../servers/server-service.js";
import { rowsOf } from "./table.js";

export const SERVER_ROWS = rowsOf(ananta.v1.ServerService, {
  registerFounder: { does: "register the first server", rights: OPERATORS, handle: servers.registerFounder },
  listServers: { does: "list servers", rights: READERS, handle: servers.listServers },
  removeServer: { does: "remove servers", rights: OPERATORS, handle: servers.removeServer },
  createToken: { does: "create tokens", rights: OPERATORS, handle: servers.createToken },
  listTokens: { does: "list tokens", rights: READERS, handle: servers.listTokens },
  revokeToken: { does: "revoke tokens", rights: OPERATORS, handle: servers.revokeToken },
  rotateAuthority: { does: "rotate the CA", rights: OPERATORS, handle: rotation.rotateAuthority },
  rotateMuxKey: { does: "rotate the key of the MUXes", rights: OPERATORS, handle: rotation.rotateMuxKey },
  createCredential: { does: "create credentials", rights: OPERATORS, handle: credentials.createCredential },
  listCredentials: { does: "list credentials", rights: READERS, handle: credentials.listCredentials },
  revokeCredential: { does: "revoke credentials", rights: OPERATORS, handle: credentials.revokeCredential },
  checkRevokeCredential: { does: "revoke credentials", rights: OPERATORS, handle: credentials.checkRevokeCredential },
});

/** Rights of all roles, for methods whose handlers check a server's key instead of the connection's certificate. */
const ANYBODY = { ...READERS, tenant: "all", host: "all", mux: "all" } as const;

/** Enrolment methods. They are also served to callers without a certificate. */
export const ENROLMENT_ROWS = rowsOf(ananta.v1.EnrolmentService, {
  join: { does: "join with a token", rights: ANYBODY, handle: enrolment.join },
  renew: { does: "renew certificates with a server's key", rights: ANYBODY, handle: enrolment.renew },
  leave: { does: "leave with a server's key", rights: ANYBODY, handle: enrolment.leave },
  getAuthority: { does: "read the certificate of the CA", rights: ANYBODY, handle: rotation.getAuthority },
  separateKeys: {
    does: "get the turn to restart with a server's key",
    rights: ANYBODY,
    handle: enrolment.separateKeys,
  },
});
