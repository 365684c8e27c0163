/**
 * Hosts that the drawing has no room for: one small square each, in a stronger shade for more packets. Arrow keys move
 * between them.
 */
import { count, element, keep, short, write } from "./elements.js";

const box = document.querySelector("#others");
const field = box.querySelector(".field");
/** Packets per second from which a square has the next darker shade. */
const SHADES = [1, 1_000, 10_000, 100_000];

/** `choose`: called with the host whose square was clicked. */
export function showOthers(hosts, choose) {
  box.hidden = hosts.length === 0;
  write(box.querySelector("h3"), `${count(hosts.length, "other host")}: the stronger the shade, the more packets`);
  keep(
    field,
    hosts,
    ({ name }) => name,
    () => element("button", { type: "button", tabindex: "-1" }),
    (square, host) => {
      square.dataset.state = host.state;
      square.dataset.shade = String(SHADES.filter((least) => (host.packets ?? 0) >= least).length);
      const label = `${host.name}: ${host.state}, ${short(host.packets)} packets/s`;
      if (square.title !== label) square.title = label;
      square.onclick = () => choose(host);
    },
  );
  if (field.querySelector("[tabindex='0']") === null) field.firstElementChild?.setAttribute("tabindex", "0");
}

/** Arrow keys move the focus between squares; the whole grid is a single tab stop. */
field.addEventListener("keydown", (event) => {
  const squares = [...field.children];
  const at = squares.indexOf(document.activeElement);
  const perRow = squares.filter(({ offsetTop }) => offsetTop === squares[0].offsetTop).length;
  const steps = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: perRow, ArrowUp: -perRow };
  const next = squares[at + (steps[event.key] ?? 0)];
  if (at < 0 || steps[event.key] === undefined || next === undefined) return;
  event.preventDefault();
  squares[at].tabIndex = -1;
  next.tabIndex = 0;
  next.focus();
});
