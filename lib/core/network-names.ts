/** Forms of names that both objects and settings have. */

/** Names of interfaces that Linux accepts and a terminal can show. */
export const INTERFACE_NAME = /^[!-.0-9;-~]{1,15}$/;

/** True for a BGP community such as "65000:100" (RFC 1997). */
export const isCommunity = (text: string): boolean =>
  /^\d{1,5}:\d{1,5}$/.test(text) && text.split(":").every((half) => Number(half) <= 65_535);
