// The charts of the overview, drawn by uPlot. The legend has the values under the pointer, or else the newest.

import { $, clock, make, number } from "./dom.js";

/** @typedef {{ title: string, format: (value: number) => string, tick: (value: number) => string, topMin: number, lines: [Column, string][] }} Chart */

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 }).format;
const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 }).format;
/** @param {number} us */
const micro = (us) => (us === 0 ? "0" : us < 1000 ? `${us} µs` : us < 1e6 ? `${rounded(us / 1e3)} ms` : `${rounded(us / 1e6)} s`);

/** @type {Chart[]} */
const CHARTS = [
  { title: "Requests a second", format: number, tick: compact, topMin: 10, lines: [["reads", "reads"], ["writes", "writes"]] },
  { title: "p99 latency", format: micro, tick: micro, topMin: 1000, lines: [["read_us", "reads"], ["write_us", "writes"], ["flush_us", "flushes"]] },
  { title: "Requests in the server", format: number, tick: compact, topMin: 10, lines: [["outstanding", "waiting"]] },
];
const COLOURS = ["first", "second", "third"];
const HEIGHT = 150;
/** The shortest span of the time axis, in seconds. */
const SPAN_MIN = 60;

/**
 * A colour of the style sheet, looked up for each drawing: it follows the light or dark scheme.
 * @param {string} name
 */
const colour = (name) => () => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);

/** @param {Chart} chart */
function create({ title, format, tick, topMin, lines }) {
  const time = make("time");
  const values = lines.map((_, index) => make("span", [], { className: COLOURS[index] }));
  const frame = make("div", [], { className: "plot" });
  frame.setAttribute("aria-hidden", "true");
  $("charts").append(make("figure", [make("figcaption", [make("strong", title), time]), frame, make("p", values)]));

  /** @param {uPlot} plot */
  function showValues(plot) {
    const pointed = plot.cursor.idx ?? null;
    const at = pointed ?? plot.data[0].length - 1;
    time.textContent = pointed === null ? "now" : `at ${clock(plot.data[0][at] * 1000)}`;
    lines.forEach(([, name], index) => {
      const value = plot.data[index + 1][at] ?? null;
      values[index].textContent = `${name} ${value === null ? "–" : format(value)}`;
    });
  }

  const axis = { stroke: colour("soft"), font: "11px system-ui, sans-serif", grid: { stroke: colour("line"), width: 1 }, ticks: { show: false } };
  const plot = new uPlot({
    width: frame.clientWidth,
    height: HEIGHT,
    padding: [8, 32, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: "overview" } },
    scales: {
      x: { range: (_, min, max) => (max === null ? [null, null] : [Math.min(min, max - SPAN_MIN), max]) },
      y: { range: (_, __, max) => [0, Math.max(max ?? 0, topMin) * 1.1] },
    },
    axes: [
      { ...axis, size: 22, gap: 6, space: 64, values: (_, ticks, __, ___, step) => ticks.map((at) => clock(at * 1000).slice(0, step < 60 ? 8 : 5)) },
      { ...axis, size: 50, gap: 4, space: 28, values: (_, ticks) => ticks.map(tick) },
    ],
    series: [
      {},
      // A latency that was measured once has no neighbour to draw a line to, so it gets a point.
      ...lines.map(([column], index) => ({ stroke: colour(COLOURS[index]), width: 1.6, points: { show: column.endsWith("_us"), size: 3, fill: colour(COLOURS[index]) } })),
    ],
    hooks: { setCursor: [showValues], setData: [showValues] },
  }, [[], ...lines.map(() => [])], frame);
  new ResizeObserver(() => frame.clientWidth > 0 && plot.setSize({ width: frame.clientWidth, height: HEIGHT })).observe(frame);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => plot.redraw());
  return plot;
}

const plots = CHARTS.map(create);

/** @param {Samples} samples */
export function showCharts(samples) {
  const now = Date.now();
  const times = samples.age_ms.map((age) => (now - age) / 1000);
  CHARTS.forEach(({ lines }, index) => plots[index].setData([times, ...lines.map(([column]) => samples[column])]));
  const minutes = Math.round((samples.age_ms[0] ?? 0) / 60000);
  $("span").textContent = minutes <= 1 ? "The last minute" : `The last ${minutes} minutes`;
}
