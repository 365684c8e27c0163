/**
 * Syntax errors of YAML and JSON in plain words. The parser names the rule of the grammar that was broken; people need
 * the mistake behind it, which is mostly a wrong indentation or a missing space.
 */
import { visit, type Document, type YAMLError } from "yaml";

export interface SyntaxProblem {
  /** Offset in the text. */
  readonly offset: number;
  readonly message: string;
}

const COLUMN =
  'this line does not fit those above it; begin the items of a list, and the fields of an object, in one column, and write "- " with a space';
const SECOND_FIELD =
  'another field follows in this value; write each field on a line of its own, indented like its neighbours, and text with ": " in quotes';
const NO_VALUE = 'a field without ": "; write "name: value" with a space after the colon';

/** Translates an error of the parser into a plain message with its position. `text`: the whole file. */
export function syntaxProblem(error: YAMLError, document: Document, text: string, isJson: boolean): SyntaxProblem {
  const isOpenQuote = /^Missing closing ["']quote/.test(error.message);
  const offset = (isOpenQuote ? openQuote(document, error.pos[0]) : null) ?? error.pos[0];
  return { offset, message: isJson && !isOpenQuote ? jsonMessage(error.message) : yamlMessage(error, text) };
}

function jsonMessage(message: string): string {
  const unclosed = /end with a ([\]}])/.exec(message)?.[1];
  return `not JSON: ${unclosed === undefined ? message : `a ${unclosed} is missing; is the file cut off?`}`;
}

function yamlMessage({ code, message, pos }: YAMLError, text: string): string {
  const unclosed = /end with a ([\]}])/.exec(message)?.[1];
  if (unclosed !== undefined)
    return text[pos[0]] === unclosed
      ? `this ${unclosed} stands too far left; indent it more than the field that it ends`
      : `a ${unclosed} is missing before this line`;
  switch (code) {
    case "TAB_AS_INDENT":
      return "a tab at the start of a line; YAML is indented with spaces";
    case "BAD_INDENT":
      return COLUMN;
    case "BLOCK_AS_IMPLICIT_KEY":
      return message.startsWith("Nested mappings") ? SECOND_FIELD : COLUMN;
    case "MULTILINE_IMPLICIT_KEY":
      return NO_VALUE;
    case "MISSING_CHAR":
      if (message.startsWith("Missing closing")) return "this quote has no end";
      if (message.startsWith("Sequence item without")) return COLUMN;
      return message.startsWith("Implicit map keys") ? NO_VALUE : `not YAML: ${message}`;
    case "BAD_SCALAR_START":
      return `${message}; put the value in quotes`;
    case "BAD_DQ_ESCAPE":
      return `${message}; use single quotes for text with a backslash`;
    default:
      return `not YAML: ${message}`;
  }
}

/** Offset of the text in quotes that the parser ended at `end`; null: there is none. */
function openQuote(document: Document, end: number): number | null {
  let start: number | null = null;
  visit(document, {
    Scalar: (_, { type, range }) => {
      if (type?.startsWith("QUOTE") === true && range?.[1] === end) start = range[0];
    },
  });
  return start;
}

/**
 * Finds characters that come along when text is copied from a web page or a chat; null: none. YAML's own messages
 * would name another place.
 */
export function copiedPart(text: string): SyntaxProblem | null {
  const fence = /^[ \t]*```/m.exec(text);
  if (fence !== null) return { offset: fence.index, message: "``` is not YAML; remove the lines with it" };
  const space = /^[^#\n]*?[:-]\u00a0/m.exec(text);
  if (space === null) return null;
  return { offset: space.index + space[0].length - 1, message: "a no-break space; type a normal one instead" };
}
