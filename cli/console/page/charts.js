/** The last minutes of all MUXes and of all hosts: packets per second, and processors in use. */
import uPlot from "./uplot.js";
import { element, short, write } from "./elements.js";

const SECONDS = 300;
/** Length in s of the time axis when the page has just been opened. */
const SECONDS_MIN = 30;
const HEIGHT = 150;
const PARTS = [
  { name: "MUXes", of: "muxes", colour: "--first" },
  { name: "Hosts", of: "hosts", colour: "--second" },
];

/** Sum of the known values; null if none is known. */
function total(items, field) {
  const known = items.flatMap((item) => item[field] ?? []);
  return known.length === 0 ? null : known.reduce((sum, value) => sum + value, 0);
}

const timeTexts = (_plot, times) =>
  times.map((time) => new Date(time * 1_000).toLocaleTimeString("en-GB").replace(/:00$/, ""));

class Chart {
  #place;
  #legend;
  #field;
  #format;
  #least;
  #rows = [[], [], []];
  #plot = null;

  /** `least`: end of the axis when all values are small. */
  constructor(id, field, format, least) {
    this.#place = document.getElementById(id);
    this.#legend = document.getElementById(`${id}-legend`);
    this.#field = field;
    this.#format = format;
    this.#least = least;
    this.#legend.append(
      ...PARTS.map(({ name, of }) => element("span", { class: `key ${of}` }, `${name} `, element("b", {}, "–"))),
    );
    new ResizeObserver(() => this.#plot?.setSize(this.#size())).observe(this.#place);
  }

  add(cluster) {
    const values = PARTS.map(({ of }) => total(cluster[of], this.#field));
    const [times] = this.#rows;
    [cluster.atMs / 1_000, ...values].forEach((value, row) => this.#rows[row].push(value));
    while (times[0] < cluster.atMs / 1_000 - SECONDS) for (const row of this.#rows) row.shift();
    [...this.#legend.querySelectorAll("b")].forEach((node, at) =>
      write(node, values[at] === null ? "–" : this.#format(values[at])),
    );
    if (this.#plot === null) this.#plot = this.#make();
    else this.#plot.setData(this.#rows);
  }

  /** Lines and axes have the colours of the page at the time when the chart is made. */
  remake() {
    if (this.#plot === null) return;
    this.#plot.destroy();
    this.#plot = this.#make();
  }

  #size() {
    return { width: Math.max(200, this.#place.clientWidth), height: HEIGHT };
  }

  #make() {
    const style = getComputedStyle(document.body);
    const colour = (name) => style.getPropertyValue(name).trim();
    const font = `11px ${style.fontFamily}`;
    const axis = {
      stroke: colour("--faint"),
      font,
      grid: { stroke: colour("--line"), width: 1 },
      ticks: { show: false },
    };
    return new uPlot(
      {
        ...this.#size(),
        legend: { show: false },
        cursor: { show: false },
        padding: [8, 16, 0, 0],
        scales: {
          x: { range: (_plot, least, most) => [Math.min(least, most - SECONDS_MIN), most] },
          y: { range: (_plot, _least, most) => [0, Math.max((most ?? 0) * 1.1, this.#least)] },
        },
        axes: [
          { ...axis, grid: { show: false }, size: 24, space: 80, values: timeTexts },
          { ...axis, size: 48, space: 36, values: (_plot, splits) => splits.map((split) => this.#format(split)) },
        ],
        series: [
          {},
          ...PARTS.map(({ name, colour: stroke }) => ({
            label: name,
            stroke: colour(stroke),
            width: 1.75,
            spanGaps: true,
            points: { show: false },
          })),
        ],
      },
      this.#rows,
      this.#place,
    );
  }
}

const charts = [new Chart("packets", "packets", short, 10), new Chart("cpu", "cpu", (value) => value.toFixed(2), 0.1)];

export function showCharts(cluster) {
  for (const chart of charts) chart.add(cluster);
}

matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  for (const chart of charts) chart.remake();
});
