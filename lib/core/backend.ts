/**
 * Identity and name of a backend. Addresses of pods and containers are reused within seconds. The identity tells a
 * backend from earlier and later ones with its address; the name is only for operators.
 */

export const IDENTITY_LENGTH_MAX = 128;
/** Maximum length of a name: room for a Kubernetes namespace (63), a slash and the longest pod name (253). */
export const BACKEND_NAME_LENGTH_MAX = 317;
/** Characters of identities and names: printable ASCII without spaces, because the CLI prints them in columns. */
export const BACKEND_TEXT = /^[!-~]*$/;

/** Maximum number of its server's own addresses that a Host Agent declares. */
export const SERVER_ADDRESSES_MAX = 256;
