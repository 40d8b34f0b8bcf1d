// Charts: what uPlot is told, and what it does not draw by itself.

/**
 * @typedef {{label: string, colour: string, values: Maybe[], own?: number[], fill?: string, dash?: number[], width?:
 * number}} Line
 */
/** @typedef {{from: number, until?: number, text?: string, colour: string}} Span Something behind a chart. */
/** @typedef {{label: string, bars: Json[]}} Row The windows of a shard. */
/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {string} caption What the reader sees.
 * @property {Maybe[]} x
 * @property {Line[]} lines
 * @property {(value: number) => string} text How values are written.
 * @property {(value: number) => string} [place] How places on the lower axis are written.
 * @property {number[]} [places] Those that are named.
 * @property {boolean} [log] By the logarithm of the values.
 * @property {Span[]} [spans]
 * @property {Row[]} [rows] Bars in place of lines.
 */

/** Charts of the page with their places. @type {[HTMLElement, Chart][]} */
const charts = [];

/** @param {Chart} chart */
function figure(chart) {
  const box = h("div.plot");
  box.role = "img";
  box.ariaLabel = chart.title;
  charts.push([box, chart]);
  return h("figure", h("h4", chart.title), box, h("figcaption", chart.caption));
}

/** Lines by their own places on one axis. @param {Maybe[][][]} tables places and values of each */
const joined = (tables) => /** @type {Maybe[][]} */ (uPlot.join(/** @type {Json} */ (tables)));
/** @param {string} name of the page */
const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);

/** Draws all charts as wide as there is room, in the colours of the moment. */
function draw() {
  for (const [box, chart] of charts) {
    box.replaceChildren();
    new uPlot(options(chart, box.clientWidth), /** @type {Json} */ ([chart.x, ...chart.lines.map(({ values }) =>
      (chart.log ? values.map((value) => (value === 0 ? null : value)) : values))]), box);
  }
}

/** @param {Chart} chart @param {number} width @returns {Json} */
function options({ x, lines, text, place = (at) => `${+at.toFixed(2)} s`, places, log, spans = [], rows }, width) {
  const axis = { stroke: colour("soft"), grid: { stroke: colour("grid"), width: 1 }, ticks: { show: false } };
  const some = lines.some((line) => line.values.some(Boolean));
  const upright = rows ? { range: [0, rows.length], dir: -1 } : log && some ? { distr: 3 }
    : { range: (_, __, max) => [0, max * 1.05 || 1] };
  return {
    width,
    height: rows ? 60 + rows.length * 19 : 260,
    padding: [spans.length ? 22 : 10, 20, 0, 0],
    legend: { show: !rows },
    cursor: { show: !rows, y: false, drag: { x: true, y: false } },
    scales: { x: { time: false, ...(rows ? { range: [x[0], x[1]] } : {}) }, y: upright },
    axes: [
      { ...axis, size: 34, ...(places ? { splits: places } : {}), values: (_, all) => all.map(place) },
      rows ? { ...axis, size: 118, splits: rows.map((_, at) => at + 0.5), values: rows.map((row) => row.label) }
        : { ...axis, size: 62, values: (_, all) => all.map((value) => (value == null ? "" : text(value))) },
    ],
    series: [{ label: "at", value: (_, at) => (at == null ? "" : place(at)) }, ...lines.map((line) => ({
      label: line.label,
      dash: line.dash,
      stroke: colour(line.colour),
      fill: line.fill && colour(line.colour) + line.fill,
      width: line.width ?? 1.8,
      // A value between two gaps would be an invisible line.
      points: { show: x.length < 40, size: 5, filter: ({ data }, nth, show) => (show ? null
        : data[nth].flatMap((value, at, all) =>
          (value != null && all[at - 1] === null && all[at + 1] === null ? [at] : []))) },
      value: (_, value, __, at) => (value == null ? "–" : text(line.own?.[at] ?? value)),
    }))],
    hooks: { drawClear: [(u) => shade(u, spans)], draw: rows ? [(u) => bars(u, rows)] : [] },
  };
}

/** Faults and the like behind a chart, with their names where there is room. @param {Json} u @param {Span[]} spans */
function shade(u, spans) {
  const { ctx, bbox: { left, top, width, height }, scales: { x } } = u;
  const pixel = devicePixelRatio;
  let free = left;
  ctx.save();
  ctx.font = `600 ${11.5 * pixel}px system-ui, sans-serif`;
  for (const span of spans.filter(({ from, until = from }) => until >= x.min && from <= x.max)) {
    const [from, until] = [span.from, span.until ?? span.from].map((at) =>
      Math.min(Math.max(u.valToPos(at, "x", true), left), left + width));
    ctx.fillStyle = `${colour(span.colour)}24`;
    ctx.fillRect(from, top, until - from, height);
    if (!span.text) continue;
    ctx.fillStyle = colour(span.colour);
    ctx.fillRect(from, top - 6 * pixel, 1.5 * pixel, height + 6 * pixel);
    const long = ctx.measureText(span.text).width;
    const at = Math.min(from + 4 * pixel, left + width - long);
    if (at < free) continue;
    ctx.fillStyle = colour("ink");
    ctx.fillText(span.text, at, top - 8 * pixel);
    free = at + long + 12 * pixel;
  }
  ctx.restore();
}

/** The windows of each shard, with their lengths where there is room. @param {Json} u @param {Row[]} rows */
function bars(u, rows) {
  const { ctx, bbox: { left, top, width, height } } = u;
  const [pixel, high] = [devicePixelRatio, height / rows.length];
  ctx.save();
  ctx.beginPath();
  ctx.rect(left, top, width, height);
  ctx.clip();
  ctx.font = `${11 * pixel}px system-ui, sans-serif`;
  [ctx.textAlign, ctx.textBaseline] = ["left", "middle"];
  rows.forEach((row, at) => row.bars.forEach((bar, nth) => {
    const [from, until, next] = [bar.from_ms, bar.until_ms,
      row.bars[nth + 1]?.from_ms ?? u.scales.x.max * 1e3].map((ms) =>
      u.valToPos(ms / 1e3, "x", true));
    const [text, middle] = [millis(bar.until_ms - bar.from_ms), top + (at + 0.5) * high];
    ctx.fillStyle = colour("bad");
    ctx.fillRect(from, middle - high * 0.35, Math.max(until - from, 2 * pixel), high * 0.7);
    ctx.fillStyle = colour("ink");
    if (until + ctx.measureText(text).width + 8 * pixel < next) ctx.fillText(text, until + 4 * pixel, middle);
  }));
  ctx.restore();
}
