/** Client of the API server for the pods of the chart. It avoids the official client, which needs 70 MB. */
import { readFile } from "node:fs/promises";
import { AnantaError } from "../../lib/core/errors.js";
import { formatHostPort } from "../../lib/runtime/node/address.js";
import { HttpsApi } from "../api/https-api.js";

const FOLDER = "/var/run/secrets/kubernetes.io/serviceaccount";

export function apiOfPod(): HttpsApi {
  const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port = "443" } = process.env;
  if (host === undefined)
    throw new AnantaError("INVALID_ARGUMENT", "run, keep and ca work only in the pods of the chart");
  return new HttpsApi({
    server: `https://${formatHostPort(host, Number(port))}`,
    hasProxy: false,
    // The kubelet replaces the token before it expires.
    sign: async (options) => {
      const [ca, token] = await Promise.all([readFile(`${FOLDER}/ca.crt`), readFile(`${FOLDER}/token`, "utf8")]);
      Object.assign(options, { ca, headers: Object.assign({ authorization: `Bearer ${token}` }, options.headers) });
    },
  });
}
