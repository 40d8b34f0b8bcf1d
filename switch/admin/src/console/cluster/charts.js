// The two charts: answers per second, and how long pays take.

import { ms } from "./format.js";
import { t } from "./language.js";
import { answer, series } from "./live.js";

/** @type {typeof import("uplot")} */
const Plot = /** @type {any} */ (globalThis).uPlot;
const colour = (/** @type {string} */ name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
const rate = (/** @type {number | null | undefined} */ value) => (value == null ? "–" : `${+value.toFixed(value < 1 ? 2 : value < 100 ? 1 : 0)}`);

/**
 * The values between two gaps, which need a point: no line reaches them.
 * @param {import("uplot")} plot
 * @param {number} line
 */
const alone = ({ data }, line) =>
  Array.from(data[line].keys()).filter(at => data[line][at] != null && data[line][at - 1] == null && data[line][at + 1] == null);

/** @type {import("uplot")[]} */
let charts = [];

/**
 * @param {string} id
 * @param {string[]} labels
 * @param {string[]} colours
 * @param {(value: number | null) => string} text
 * @param {boolean} is_log
 */
function make(id, labels, colours, text, is_log) {
  const box = /** @type {HTMLElement} */ (document.getElementById(id));
  box.replaceChildren();
  const axis = { stroke: colour("--soft"), grid: { stroke: colour("--edge"), width: 1 }, ticks: { stroke: colour("--edge"), width: 1 } };
  const filter = (/** @type {unknown} */ _, /** @type {number[]} */ values) => values.map(value => (/^[0.]*10*$/.test(`${value}`) ? value : null));
  const decades = { filter, grid: { ...axis.grid, filter }, ticks: { ...axis.ticks, filter } };
  return new Plot({
    width: box.clientWidth,
    height: 190,
    cursor: { sync: { key: "all" }, drag: { x: false }, y: false },
    // The legend shows values only while the pointer is on a chart.
    hooks: { setLegend: [({ root, cursor }) => root.classList.toggle("pointed", cursor.idx != null)] },
    scales: { y: is_log ? { distr: 3, range: (_, min, max) => Plot.rangeLog(min ?? 1, max ?? 10, 10, true) } : { range: (_, _min, max) => [0, Math.max(1, max * 1.1)] } },
    axes: [{ ...axis, space: 80, values: (_, times, _axis, _space, step) => times.map(time => new Date(time * 1000).toLocaleTimeString([], { timeStyle: step < 60 ? "medium" : "short", hourCycle: "h23" })) }, { ...axis, ...(is_log && decades), size: 60, values: (_, values) => values.map(value => (value == null ? "" : text(value))) }],
    series: [
      { label: t("Time"), value: "{HH}:{mm}:{ss}" },
      ...labels.map((label, at) => ({ label, stroke: colour(colours[at]), width: 2, points: { show: false, size: 5, fill: colour(colours[at]), filter: alone }, value: (/** @type {any} */ _, /** @type {number | null} */ value) => text(value) })),
    ],
  }, [[]], box);
}

/** Draws the newest figures, if the view has the charts' boxes. */
export function draw() {
  if (!answer || !document.getElementById("rates")) return;
  const sites = answer.own.status.sites.map(({ site }) => site);
  if (!charts[0]?.root.isConnected || charts[0].series.length !== sites.length + 2) {
    forget();
    charts = [
      make("rates", [t("Total"), ...sites.map(site => t("Site {site}", { site }))], ["--ink", ...sites.map(site => `--c${(site - 1) % 5 + 1}`)], rate, false),
      make("latency", [t("Median"), t("p99")], ["--c1", "--bad"], ms, true),
    ];
  }
  const { rates, latency } = series(sites);
  charts[0].setData(/** @type {any} */ (rates));
  charts[1].setData(/** @type {any} */ (latency));
}

function forget() {
  for (const chart of charts) chart.destroy();
  charts = [];
}

/** Makes them anew: colours or widths have changed. */
function renew() {
  forget();
  draw();
}
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", renew);
addEventListener("resize", renew);
