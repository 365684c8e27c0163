/**
 * Identity and name of a backend. Addresses of pods and containers are reused within seconds. The identity tells a
 * backend from earlier and later ones with its address; the name is only for operators.
 */

export const IDENTITY_LENGTH_MAX = 128;
/** A namespace, a slash and the longest name of a pod. */
export const BACKEND_NAME_LENGTH_MAX = 317;
/** Printable ASCII without spaces, because terminals show both in columns. */
export const BACKEND_TEXT = /^[!-~]*$/;

/** Maximum number of addresses that a host declares as those of its server. */
export const SERVER_ADDRESSES_MAX = 256;
