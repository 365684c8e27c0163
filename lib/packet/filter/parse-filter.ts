/**
 * [pure] Packet filters in a part of tcpdump's syntax (pcap-filter(7)), as one function per filter:
 *
 *     ip ip6 tcp udp icmp icmp6                  protocols, also in front of the next line: "tcp port 80"
 *     [src|dst] host ADDRESS | net PREFIX | port N | portrange N-M, proto N
 *     less BYTES, greater BYTES, tcp[tcpflags] & (tcp-syn|tcp-rst) != 0
 *     and && or || not ! ( )                     "and" and "or" have the same rank and are read from left to right
 *
 * A value without qualifiers reuses the previous ones: "port 80 or 443".
 */
import { AnantaError } from "../../core/errors.js";
import { parsePrefix } from "../../core/prefix.js";
import { addressWords } from "../address-words.js";
import {
  addressTest,
  both,
  type Direction,
  either,
  negated,
  type PacketTest,
  portTest,
  PROTOCOLS,
} from "./primitives.js";
import { flagTest, flagBits } from "./tcp-flags.js";
import { type Token, tokensOf } from "./tokens.js";

/** Maximum length of a filter in characters. */
export const FILTER_LENGTH_MAX = 1_024;

/** Words of tcpdump that have no meaning for IP packets of a load balancer. */
const UNSUPPORTED = new Set(
  (
    "ether fddi tr wlan arp rarp decnet atalk aarp sca lat mopdl moprc iso stp ipx netbeui lane llc vlan mpls pppoed " +
    "pppoes geneve vxlan gateway broadcast multicast inbound outbound ifname ifindex on rnr rulenum reason rset " +
    "ruleset srnr subrulenum action protochain sctp igmp igrp pim vrrp carp ah esp len type subtype dir link ppp slip"
  ).split(" "),
);
const SUPPORTED = "ip, ip6, tcp, udp, icmp, icmp6, host, net, port, portrange, proto, less, greater, tcp[tcpflags]";

type Kind = "host" | "net" | "port" | "portrange" | "proto";
const KINDS: ReadonlySet<string> = new Set<Kind>(["host", "net", "port", "portrange", "proto"]);

/** Qualifiers before a value, such as "tcp src port". A later value without qualifiers reuses them. */
interface Words {
  readonly protocol: PacketTest | null;
  readonly direction: Direction;
  readonly kind: Kind;
}

/** Returns the test for a filter; an empty one matches every packet. Throws INVALID_ARGUMENT with the wrong word. */
export function parseFilter(text: string): PacketTest {
  if (text.length > FILTER_LENGTH_MAX)
    throw wrong(`it has ${text.length} characters; use at most ${FILTER_LENGTH_MAX}`);
  const { tokens, wrong: character } = tokensOf(text);
  if (character !== null) throw wrong(`"${character.text}" at character ${character.at} has no meaning`);
  return tokens.length === 0 ? () => true : new Parser(tokens).whole();
}

const wrong = (problem: string): AnantaError => new AnantaError("INVALID_ARGUMENT", `filter: ${problem}`);

class Parser {
  readonly #tokens: readonly Token[];
  #next = 0;
  #words: Words | null = null;

  constructor(tokens: readonly Token[]) {
    this.#tokens = tokens;
  }

  whole(): PacketTest {
    const test = this.#expression();
    const rest = this.#tokens[this.#next];
    if (rest === undefined) return test;
    if (rest.text === ")") throw wrong(`")" at character ${rest.at} closes nothing`);
    throw wrong(`"and" or "or" is missing before "${rest.text}" at character ${rest.at}`);
  }

  #expression(): PacketTest {
    let test = this.#term();
    for (;;) {
      if (this.#take("and", "&&")) test = both(test, this.#term());
      else if (this.#take("or", "||")) test = either(test, this.#term());
      else return test;
    }
  }

  #term(): PacketTest {
    if (this.#take("not", "!")) return negated(this.#term());
    if (!this.#take("(")) return this.#primitive();
    const test = this.#expression();
    if (!this.#take(")")) throw wrong(`")" is missing at the end`);
    return test;
  }

  #primitive(): PacketTest {
    if (this.#take("less")) return this.#length((bytes, limit) => bytes <= limit);
    if (this.#take("greater")) return this.#length((bytes, limit) => bytes >= limit);
    const name = this.#peek();
    const protocol = Object.hasOwn(PROTOCOLS, name) ? PROTOCOLS[name]! : null; // it is an own property
    if (protocol !== null) this.#next++;
    if (this.#peek() === "[") return this.#flags(name);
    const direction = this.#direction();
    const kind = KINDS.has(this.#peek()) ? (this.#word() as Kind) : null;
    if (protocol === null && direction === null && kind === null) {
      if (this.#words === null || !/^[0-9a-f]*[0-9:]/i.test(name)) throw this.#unknown();
      return this.#value(this.#words);
    }
    if (direction === null && kind === null && protocol !== null) {
      this.#words = null;
      return protocol;
    }
    this.#words = { protocol, direction: direction ?? "src or dst", kind: kind ?? "host" };
    return this.#value(this.#words);
  }

  #direction(): Direction | null {
    const [first, operator, second] = [0, 1, 2].map((ahead) => this.#peek(ahead));
    if (first !== "src" && first !== "dst") return null;
    const isPair = (second === "src" || second === "dst") && second !== first;
    if (isPair && (operator === "or" || operator === "and")) {
      this.#next += 3;
      return operator === "or" ? "src or dst" : "src and dst";
    }
    this.#next++;
    return first;
  }

  #value({ protocol, direction, kind }: Words): PacketTest {
    const text = this.#word(`a value after "${kind}"`);
    const test = this.#testOf(kind, direction, text);
    return protocol === null ? test : both(protocol, test);
  }

  #testOf(kind: Kind, direction: Direction, text: string): PacketTest {
    switch (kind) {
      case "host": {
        const words = addressWords(text);
        if (words === null) throw wrong(`"${text}" is not an IP address; names are not looked up`);
        return addressTest(direction, words, text.includes(":") ? 128 : 32);
      }
      case "net": {
        const [address = "", bits = ""] = text.split("/");
        const words = addressWords(address);
        if (words === null || parsePrefix(text) === null)
          throw wrong(`"${text}" is not a prefix; write it as in 10.0.0.0/8`);
        return addressTest(direction, words, Number(bits));
      }
      case "port":
        return portTest(direction, portOf(text), portOf(text));
      case "portrange": {
        const [first = "", last = "", more] = text.split("-");
        if (more !== undefined || portOf(first) > portOf(last))
          throw wrong(`"${text}" is not a range of ports; write it as in 8000-8010`);
        return portTest(direction, portOf(first), portOf(last));
      }
      case "proto": {
        const number = numberOf(text, 255, "the number of a protocol");
        return ({ protocol }) => protocol === number;
      }
    }
  }

  #length(compare: (bytes: number, limit: number) => boolean): PacketTest {
    const limit = numberOf(this.#word("a number of bytes"), 65_535, "a number of bytes");
    return ({ totalBytes }) => compare(totalBytes, limit);
  }

  /** Reads "[tcpflags] & FLAGS != VALUE", of which "& FLAGS" may be missing. */
  #flags(name: string): PacketTest {
    const [field, close] = [this.#peek(1), this.#peek(2)];
    if (name !== "tcp" || (field !== "tcpflags" && field !== "13") || close !== "]")
      throw wrong(`of the bytes of a packet only tcp[tcpflags] is supported`);
    this.#next += 3;
    const mask = this.#take("&") ? this.#flagValue() : 0xff;
    const operator = this.#word(`a comparison such as "!= 0"`);
    const test = flagTest(mask, operator, this.#flagValue());
    if (test === null) throw wrong(`"${operator}" does not compare flags; use =, == or !=`);
    return test;
  }

  #flagValue(): number {
    if (this.#take("(")) {
      const value = this.#flagValue();
      if (!this.#take(")")) throw wrong(`")" is missing after TCP flags`);
      return value;
    }
    const text = this.#word("TCP flags");
    const value = flagBits(text);
    if (value === null)
      throw wrong(`"${text}" is no TCP flag; use tcp-fin, tcp-syn, tcp-rst, tcp-push, tcp-ack, tcp-urg`);
    return this.#take("|") ? value | this.#flagValue() : value;
  }

  // ---- tokens ----

  #peek(ahead = 0): string {
    return this.#tokens[this.#next + ahead]?.text ?? "";
  }

  #take(...texts: readonly string[]): boolean {
    if (!texts.includes(this.#peek())) return false;
    this.#next++;
    return true;
  }

  #word(wanted = "a word"): string {
    const token = this.#tokens[this.#next++];
    if (token === undefined) throw wrong(`${wanted} is missing at the end`);
    return token.text;
  }

  #unknown(): AnantaError {
    const token = this.#tokens[this.#next];
    if (token === undefined) return wrong("it ends too early");
    const why = UNSUPPORTED.has(token.text) ? "is not supported" : "is not understood";
    return wrong(`"${token.text}" at character ${token.at} ${why}; use ${SUPPORTED}, with and, or, not`);
  }
}

function portOf(text: string): number {
  if (!/^\d+$/.test(text)) throw wrong(`"${text}" is not a port; write its number`);
  const port = Number(text);
  if (port === 0 || port > 65_535) throw wrong(`"${text}" is not a port; use 1 to 65535`);
  return port;
}

function numberOf(text: string, most: number, what: string): number {
  if (/^\d{1,5}$/.test(text) && Number(text) <= most) return Number(text);
  throw wrong(`"${text}" is not ${what}`);
}
