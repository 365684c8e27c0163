/** Creates DOM elements. Strings become text nodes and attributes, never markup: they contain user input. */
export function element(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") made.addEventListener(name, value);
    else if (value !== null && value !== false) made.setAttribute(name, value === true ? "" : String(value));
  }
  made.append(...children.map((child) => (child instanceof Node ? child : String(child))));
  return made;
}

/**
 * Syncs the children of `parent` with `items`, by key. `make` creates the element for a new key. `update` refreshes an
 * element in place, so that focus and selection survive.
 */
export function keep(parent, items, keyOf, make, update = () => {}) {
  const before = new Map([...parent.children].map((child) => [child.dataset.key, child]));
  const wanted = items.map((item) => {
    const key = String(keyOf(item));
    const child = before.get(key) ?? make(item);
    child.dataset.key = key;
    update(child, item);
    return child;
  });
  const isSame = wanted.length === parent.children.length && wanted.every((child, at) => child === parent.children[at]);
  if (!isSame) parent.replaceChildren(...wanted);
}

/** Sets a text only if it has changed, so that screen readers and selections are not disturbed. */
export function write(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

/** Short text for a number: "950", "12.3 k", "4.5 M"; "–" if it is unknown. */
export function short(number) {
  if (number === null || number === undefined) return "–";
  if (number < 999.5) return String(Math.round(number));
  const power = Math.min(Math.max(Math.floor(Math.log10(number / 0.99995) / 3), 1), 5);
  return `${(number / 1_000 ** power).toFixed(1)} ${"kMGTP"[power - 1]}`;
}

/** Short text for a number of bytes: "950 B", "12.3 kB". */
export const bytes = (number) => `${short(number)}${number < 999.5 ? " " : ""}B`;

export const count = (number, one, many = `${one}s`) => `${number.toLocaleString("en")} ${number === 1 ? one : many}`;
