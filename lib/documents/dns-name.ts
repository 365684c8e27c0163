/** Converts domain names as operators write them to canonical form: lower case, ASCII, and no final dot. */
import { domainToASCII } from "node:url";

/** Maximum length of a name in characters, without the final dot (RFC 1035 §2.3.4: 255 bytes in a message). */
const NAME_MAX = 253;
/** ASCII characters that no host or domain name has. */
const FORBIDDEN = /[\0-,/:-@[-^`{-\x7f]/;
const LABEL = /^[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$/;

/**
 * Returns the name in lower case and ASCII (RFC 5891: "xn--" labels), without the final dot; null: it is no domain
 * name. "Español.Example.COM." becomes "xn--espaol-zwa.example.com".
 */
export function canonicalName(text: string): string | null {
  if (FORBIDDEN.test(text)) return null;
  const isAscii = /^[\0-\x7f]*$/.test(text);
  const name = (isAscii ? text.toLowerCase() : domainToASCII(text)).replace(/\.$/, "");
  const labels = name.split(".");
  if (name.length > NAME_MAX || !labels.every((label) => LABEL.test(label))) return null;
  return /^[0-9]+$/.test(labels.at(-1) ?? "") ? null : name; // an IPv4 address, or a part of one
}

/** Reports whether the canonical name is the zone itself or lies below it. */
export const isWithin = (name: string, zone: string): boolean => name === zone || name.endsWith(`.${zone}`);
