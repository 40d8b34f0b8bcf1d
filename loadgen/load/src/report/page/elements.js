// Numbers as texts, and elements. Every text of a result becomes a text node, so that it stays text.

/** @typedef {any} Json A result of `loadgen` or a part of one; files of other versions may lack fields. */
/** @typedef {"good" | "bad" | "open"} Grade Open: nothing was asked, or nothing is known. */
/** @typedef {{grade: Grade, subject: string, verdict: string, detail: string}} Badge */
/** @typedef {Node | string | null | undefined} Part */
/** @typedef {[string, ...(Part | Part[])[]]} Chapter A title and what follows; left out when nothing does. */
/** @typedef {number | null | undefined} Maybe */

/** @type {Record<Grade, string>} */
const SIGNS = { good: "✓", bad: "✗", open: "–" };
const PERCENTILES = [["p50", "p50"], ["p90", "p90"], ["p99", "p99"], ["p99.9", "p999"], ["slowest", "max"]];

/** @param {number} value */
const digits = (value) => String(+value.toFixed(value >= 100 ? 0 : value >= 10 ? 1 : 2));
/** @param {Maybe} value */
const count = (value) => Math.round(value ?? 0).toLocaleString("en");
/** @param {number} value */
const compact = (value) => {
  const unit = Math.min(3, Math.max(0, Math.floor(Math.log10(value || 1) / 3)));
  return digits(value / 1e3 ** unit) + ["", "k", "M", "G"][unit];
};
/** @param {number} share */
const percent = (share) => (share > 0 && share < 1e-4 ? "< 0.01 %" : `${digits(share * 100)} %`);
/** Microseconds: infinite is what never came, nothing what is not known. @param {Maybe} us */
const time = (us) => {
  if (us == null) return "–";
  if (us === Infinity) return "never";
  return us >= 1e6 ? `${digits(us / 1e6)} s` : us >= 1e3 ? `${digits(us / 1e3)} ms` : `${digits(us)} µs`;
};
/** @param {Maybe} ms */
const millis = (ms) => time(ms == null ? ms : ms * 1e3);
/** @param {number} seconds since 1970 */
const date = (seconds) => `${new Date(seconds * 1e3).toISOString().slice(0, 16).replace("T", " ")} UTC`;

/** Of all counts, however deep. @param {Json} counts @returns {number} */
const sum = (counts) => (typeof counts === "object"
  ? Object.values(counts ?? {}).reduce((all, one) => all + sum(one), 0)
  : counts ?? 0);
/** @param {Maybe[]} values */
const most = (values) => {
  const known = values.filter((value) => value != null);
  return known.length ? Math.max(.../** @type {number[]} */ (known)) : null;
};
/** A percentile: infinite where it is missing although there are values. @param {Json} of @param {string} name */
const percentile = (of, name) => of?.[name] ?? (of?.count ? Infinity : null);

/**
 * An element: its tag, with classes behind dots, and its parts.
 * @param {string} name
 * @param {(Part | Part[])[]} parts
 */
function h(name, ...parts) {
  const [tag, ...classes] = name.split(".");
  const node = document.createElement(tag);
  if (classes.length) node.className = classes.join(" ");
  node.append(...parts.flat().flatMap((part) => part ?? []));
  return node;
}

/** @param {Badge[]} all */
const badges = (all) => h("ul.badges", all.map(({ grade, subject, verdict, detail }) =>
  h(`li.badge.${grade}`, h("span.sign", SIGNS[grade]),
    h("div", h("span.subject", subject), h("strong", verdict), h("span.detail", detail)))));
/** @param {string[][]} all name, value and detail of each */
const tiles = (all) => h("dl.tiles", all.map(([name, value, detail]) =>
  h("div.tile", h("dt", name), h("dd", value), h("dd.detail", detail))));
/** @param {string} text */
const number = (text) => h("td.number", text);
/** @param {Grade} grade @param {string} text */
const graded = (grade, text) => h(`td.graded.${grade}`, h("span", SIGNS[grade]), ` ${text}`);

/**
 * A table; its texts become cells.
 * @param {string} caption
 * @param {string[]} head
 * @param {(HTMLElement | string)[][]} rows
 */
function table(caption, head, rows) {
  const names = head.map((name, at) => {
    const cell = rows[0]?.[at];
    return h(typeof cell === "object" && cell.className === "number" ? "th.number" : "th", name);
  });
  // A telephone shows a wide table row by row, each cell under its column's name.
  const cells = (row) => row.map((cell, at) => {
    const node = typeof cell === "string" ? h("td", cell) : cell;
    node.dataset.name = head[at];
    return node;
  });
  return h(head.length > 3 ? "div.table.wide" : "div.table.narrow", h("table", caption ? h("caption", caption) : null,
    head.some(Boolean) ? h("thead", h("tr", names)) : null,
    h("tbody", rows.map((row) => h("tr", cells(row))))));
}

/** Counts by code; nothing without any. @param {string} caption @param {Json} of */
const codes = (caption, of, head = "code") =>
  (sum(of) ? table(caption, [head, "count", "share"], Object.entries(of).map(([name, value]) =>
    [name, number(count(value)), number(percent(value / sum(of)))])) : null);
/** @param {Json[][]} rows names and their percentiles */
const percentiles = (rows) =>
  table("A request that was rejected, unanswered or not sent counts as infinitely slow (never).",
    ["", ...PERCENTILES.map(([name]) => name), "requests"], rows.map(([name, of]) =>
      [name, ...PERCENTILES.map(([, key]) => number(time(percentile(of, key)))), number(count(of?.count))]));
