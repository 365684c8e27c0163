/** [pure] Splits the text of a packet filter into words and symbols. */
export interface Token {
  readonly text: string;
  /** Position of the first character in the filter, from 1. */
  readonly at: number;
}

const TOKEN = /\s*(?:([A-Za-z0-9_.:/-]+)|(&&|\|\||==|!=|<=|>=|<<|>>|[()[\]!&|=<>])|(\S))/y;

/** `wrong` is the first invalid character, or null. `tokens` ends before that character. */
export function tokensOf(text: string): { readonly tokens: readonly Token[]; readonly wrong: Token | null } {
  const tokens: Token[] = [];
  TOKEN.lastIndex = 0;
  for (let match = TOKEN.exec(text); match !== null; match = TOKEN.exec(text)) {
    const found = match[1] ?? match[2] ?? match[3] ?? "";
    const token = { text: found, at: TOKEN.lastIndex - found.length + 1 };
    if (match[3] !== undefined) return { tokens, wrong: token };
    tokens.push(token);
  }
  return { tokens, wrong: null };
}
