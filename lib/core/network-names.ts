/** Syntax of interface names and BGP communities, shared by objects and settings. */

/** Names of interfaces that Linux accepts and a terminal can show. */
export const INTERFACE_NAME = /^[!-.0-9;-~]{1,15}$/;

/** Names of well-known BGP communities (RFC 1997). */
const COMMUNITY_NAMES: ReadonlyMap<string, string> = new Map([
  ["no-export", "65535:65281"],
  ["no-advertise", "65535:65282"],
  ["no-export-subconfed", "65535:65283"],
]);

/** Replaces a well-known community name by its numeric form. Returns other text unchanged. */
export const numericCommunity = (text: string): string => COMMUNITY_NAMES.get(text) ?? text;

/** True for a BGP community such as "65000:100" or "no-export", or a large one such as "4200000000:1:2" (RFC 8092). */
export function isCommunity(text: string): boolean {
  const parts = numericCommunity(text).split(":");
  const form = parts.length === 3 ? { digits: /^\d{1,10}$/, max: 0xffff_ffff } : { digits: /^\d{1,5}$/, max: 0xffff };
  return [2, 3].includes(parts.length) && parts.every((part) => form.digits.test(part) && Number(part) <= form.max);
}
