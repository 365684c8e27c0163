/** Layout of generated pages. */
const COLUMNS = 120;

/** Breaks a paragraph or an item of a list into lines. */
export function wrapped(text: string): string {
  if (text.length <= COLUMNS) return text;
  const end = text.lastIndexOf(" ", COLUMNS);
  const indent = /^ *(- )?/.exec(text)![0].length;
  return end <= indent ? text : `${text.slice(0, end)}\n${wrapped(" ".repeat(indent) + text.slice(end + 1))}`;
}
