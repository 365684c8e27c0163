/** Charts of the last minutes, each with one or two lines. */
import uPlot from "./uplot.js";
import { element, write } from "./elements.js";

const SECONDS = 300;
/** Length in s of the time axis when the page has just been opened. */
const SECONDS_MIN = 30;
const HEIGHT = 150;
const COLOURS = ["--first", "--second"];
/** Width in pixels of a character at an axis. */
const CHARACTER = 7;

const charts = [];

const timeTexts = (_plot, times) =>
  times.map((time) => new Date(time * 1_000).toLocaleTimeString("en-GB").replace(/:00$/, ""));

/** Width in pixels of the axis with these labels. */
const widthOf = (_plot, labels) => 10 + CHARACTER * Math.max(4, ...(labels ?? []).map(({ length }) => length));

export class Chart {
  #place;
  #legend;
  #names;
  #format;
  #least;
  #rows;
  #plot = null;

  /** `names`: one per line of the chart. `least`: minimum upper bound of the y axis. */
  constructor(id, names, format, least) {
    this.#place = document.getElementById(id);
    this.#legend = document.getElementById(`${id}-legend`);
    this.#names = names;
    this.#format = format;
    this.#least = least;
    this.#legend.append(...names.map((name) => element("span", { class: "key" }, `${name} `, element("b"))));
    this.clear();
    new ResizeObserver(() => this.#plot?.setSize(this.#size())).observe(this.#place);
    charts.push(this);
  }

  clear() {
    this.#rows = [[], ...this.#names.map(() => [])];
    this.#plot?.destroy();
    this.#plot = null;
    this.#showNewest([]);
  }

  /** `values`: one for each line; null if it is unknown. */
  add(atMs, values) {
    const [times] = this.#rows;
    [atMs / 1_000, ...values].forEach((value, row) => this.#rows[row].push(value));
    while (times[0] < atMs / 1_000 - SECONDS) for (const row of this.#rows) row.shift();
    this.#showNewest(values);
    if (this.#plot === null) this.#plot = this.#make();
    else this.#plot.setData(this.#rows);
  }

  #showNewest(values) {
    for (const [at, node] of this.#legend.querySelectorAll("b").entries())
      write(node, (values[at] ?? null) === null ? "–" : this.#format(values[at]));
  }

  /** Recreates the chart after a change of colour scheme: colours are read only when it is created. */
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
        padding: [8, 26, 0, 0],
        scales: {
          x: { range: (_plot, least, most) => [Math.min(least, most - SECONDS_MIN), most] },
          y: { range: (_plot, _least, most) => [0, Math.max((most ?? 0) * 1.1, this.#least)] },
        },
        axes: [
          { ...axis, grid: { show: false }, size: 24, space: 80, values: timeTexts },
          { ...axis, size: widthOf, space: 36, values: (_plot, splits) => splits.map((split) => this.#format(split)) },
        ],
        series: [
          {},
          ...this.#names.map((name, at) => ({
            label: name,
            stroke: colour(COLOURS[at]),
            width: 1.75,
            points: { show: false },
          })),
        ],
      },
      this.#rows,
      this.#place,
    );
  }
}

matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  for (const chart of charts) chart.remake();
});
