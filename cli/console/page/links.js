/** Draws the lines of the site: curves between elements, wider for more packets. */
const SVG = "http://www.w3.org/2000/svg";
const svg = document.querySelector("#links");

/** Width in pixels of a line: 1 without traffic, 3 for 100,000 packets per second. */
const widthOf = (rate) => 1 + Math.log10(1 + (rate ?? 0)) * 0.4;

/**
 * `links`: from and to are elements, or `"fabric"`, the point between MUXes and hosts that all their packets cross.
 * `isDown` marks a connection that should exist.
 */
export function drawLinks(links, muxes, hosts) {
  const frame = svg.getBoundingClientRect();
  const side = (node, edge) => {
    const box = node.getBoundingClientRect();
    return { x: box[edge] - frame.left, y: (box.top + box.bottom) / 2 - frame.top };
  };
  const [left, right] = [muxes.getBoundingClientRect(), hosts.getBoundingClientRect()];
  const fabric = { x: (left.right + right.left) / 2 - frame.left, y: (left.top + left.bottom) / 2 - frame.top };
  // On a narrow screen the columns are stacked, so only the lines from hosts to their backends are drawn.
  const isNarrow = right.left < left.right;
  const shown = isNarrow ? links.filter(({ to }) => to !== "fabric" && to.matches(".machine")) : links;
  const end = (place, edge) => (place === "fabric" ? fabric : side(place, edge));
  const paths = shown.map(({ from, to, rate, isDown }) => {
    const [a, b] = [end(from, "right"), end(to, "left")];
    const bend = (b.x - a.x) / 2;
    const path = document.createElementNS(SVG, "path");
    path.setAttribute("d", `M${a.x},${a.y}C${a.x + bend},${a.y} ${b.x - bend},${b.y} ${b.x},${b.y}`);
    path.setAttribute("stroke-width", widthOf(rate).toFixed(1));
    if (isDown) path.setAttribute("class", "down");
    return path;
  });
  svg.replaceChildren(...paths);
}
