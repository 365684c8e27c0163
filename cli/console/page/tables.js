/** Tables whose rows change in place. On narrow screens each row becomes a card, so its cells carry their titles. */
import { element, keep, write } from "./elements.js";

/**
 * Returns a function that shows items in the table with this id. A column has a `title`, a function `text` of an item,
 * and optionally `state` for its colour, `isNumber`, and `isWide` for a whole line of a card. `empty` is the text for a
 * table without items.
 */
export function table(id, columns, empty) {
  const body = element("tbody");
  const classOf = ({ isNumber, isWide }) => (isNumber ? "number" : isWide ? "wide" : null);
  const titles = columns.map((column) => element("th", { scope: "col", class: classOf(column) }, column.title));
  const whole = element("table", { class: "rows" }, element("thead", {}, element("tr", {}, ...titles)), body);
  const note = element("p", { class: "note" });
  document.getElementById(id).append(whole, note);
  const makeRow = () =>
    element(
      "tr",
      {},
      ...columns.map((column, at) =>
        at === 0
          ? element("th", { scope: "row" })
          : element("td", { "data-label": column.title, class: classOf(column) }),
      ),
    );
  const updateRow = (row, { item }) =>
    columns.forEach(({ text, state }, at) => {
      write(row.children[at], String(text(item)));
      row.children[at].dataset.state = state?.(item) ?? "";
    });
  /** `items` is null while they are loading. */
  return (items) => {
    const rows = (items ?? []).map((item, place) => ({ item, place }));
    whole.hidden = rows.length === 0;
    note.hidden = rows.length > 0;
    write(note, items === null ? "asking …" : empty);
    keep(body, rows, ({ place }) => place, makeRow, updateRow);
  };
}
