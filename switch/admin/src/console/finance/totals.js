// The books' totals by day, merchant, channel, method, scene or tag.

import { html, nothing } from "./lit-html.js";
import { address, go, submitted } from "./address.js";
import { get, site_now, watch } from "./api.js";
import { as_of_text, file_name, filters, gaps, offset_of, parameters, require_applied, span, span_text } from "./books.js";
import { csv_file, text_cell } from "./csv.js";
import { count, day_text, decimal, money, number, short_day } from "./format.js";
import { t } from "./language.js";
import { channel_name } from "./live.js";
import { merchant_label, merchant_names } from "./names.js";
import { Download, card, empty, heading, loaded, refresh_button, table, tabs, written } from "./parts.js";
import { by_currency } from "./sums.js";
import { METHODS, SCENES, word } from "./words.js";

/** @import { Page, Parameters, Query, Visit } from "./address.js" */
/** @import { Column } from "./parts.js" */
/** @import { Figure, Group, Sum, Totals } from "./sums.js" */
/** @typedef {ReturnType<typeof by_currency>[0]} Block The rows of one currency. */
/**
 * One way to group: its name, the text of a row, and the filter that lists a row's payments.
 * @typedef {{ name: string, text: (key: string) => string, filter: (key: string) => Parameters }} Grouping
 */

/** The page shows so many rows and bars. The file has all. */
const ROWS_MAX = 200, BARS_MAX = 12;
/** So many columns have room for their day. */
const NAMED_DAYS_MAX = 7;
/** Marks the keys of groups that have a value: no value can then pass for "none" or "unknown". */
const VALUE = "=", UNKNOWN = "?";
/** @type {Record<string, Grouping>} */
const GROUPINGS = {
  "": { name: t("Day"), text: day_text, filter: day => ({ from: day, to: day }) },
  mch: { name: t("Merchant"), text: merchant_label, filter: mch => ({ mch }) },
  channel: { name: t("Channel"), text: channel_name, filter: channel => ({ channel }) },
  method: { name: t("Method"), text: code => word(code, METHODS), filter: method => ({ method }) },
  scene: { name: t("Scene"), text: code => word(code, SCENES), filter: scene => ({ scene }) },
};
/** Figure, name, whether it is an amount, and the classes of its column. @type {[Figure, string, boolean, string][]} */
const FIGURES = [
  ["paid_count", t("Paid payments"), false, "n"],
  ["failed_count", t("Failed"), false, "n more"],
  ["closed_count", t("Closed"), false, "n more"],
  ["refund_count", t("Refunds"), false, "n more"],
  ["returned", t("Reversed unpaid"), true, "n more"],
  ["paid", t("Gross"), true, "n more"],
  ["refunded", t("Refunded"), true, "n more"],
  ["net", t("Net of refunds"), true, "n strong"],
  ["shared", t("Shared before refunds"), true, "n more"],
];
/** Users' spreadsheets refer to these. @type {Partial<Record<Figure, string>>} */
const RELEASED_HEADINGS = { paid: t("Paid in"), net: t("Net") };

/** @param {string} by @returns {Grouping} */
function grouping(by) {
  const tag = by.replace(/^tag\./, "");
  return Object.hasOwn(GROUPINGS, by) ? GROUPINGS[by] : { name: t("Tag “{tag}”", { tag }), text: value => value, filter: tag_value => ({ tag, tag_value }) };
}

/** @param {string} by @param {Sum} row */
const label = (by, { key }) => (key.startsWith(VALUE) ? grouping(by).text(key.slice(1)) : key === UNKNOWN ? t("Tags unknown") : t("None"));

/** @param {string} by @param {Group[]} groups */
function blocks(by, groups) {
  const key_of = (/** @type {Group} */ { day, group, tags_unknown }) => (!by ? VALUE + day : tags_unknown ? UNKNOWN : group == null ? "" : VALUE + group);
  const all = by_currency(groups, key_of);
  if (!by) for (const { rows } of all) rows.sort((a, b) => b.key.localeCompare(a.key));
  return all;
}

/** A file for spreadsheets, with the rows of the tables. @param {Query} query @param {Block[]} all */
async function csv(query, all) {
  const by = query.by ?? "", { from, to } = span(query);
  const figures = FIGURES.filter(([figure]) => figure !== "shared" || all.some(({ total }) => total.shared));
  const names = by === "mch" && await merchant_names(all.flatMap(({ rows }) => rows.map(({ key }) => key.slice(1))));
  const head = [t("First day"), t("Last day"), t("Days in"), ...(by ? [grouping(by).name.replace(/[“”]/g, "")] : []), t("Currency"),
    ...figures.map(([figure, name]) => RELEASED_HEADINGS[figure] ?? name), ...(names ? [t("Merchant name")] : [])];
  const lines = all.flatMap(({ currency, rows }) => rows.map(row => [
    ...(by ? [from, to] : [row.key.slice(1), row.key.slice(1)]), `UTC${offset_of(query)}`, ...(by ? [text_cell(names ? row.key.slice(1) : label(by, row))] : []), currency,
    ...figures.map(([figure, , is_amount]) => (is_amount ? decimal(row[figure], currency, String) : `${row[figure]}`)),
    ...(names ? [text_cell(names.get(row.key.slice(1)))] : []),
  ]));
  return csv_file([head.map(text_cell), ...lines]);
}

/** A column for each day, also for those without payments. @param {Query} query @param {Block} block */
function day_chart(query, { currency, rows }) {
  const { from, to } = span(query), nets = new Map(rows.map(({ key, net }) => [key.slice(1), net]));
  const days = [];
  for (let at = Date.parse(from); at <= Date.parse(to); at += 86_400_000) days.push(new Date(at).toISOString().slice(0, 10));
  if (days.length < 2) return nothing;
  const [top, bottom] = [Math.max, Math.min].map(most => most(0, ...rows.map(({ net }) => Number(net))));
  const share = (/** @type {number} */ value) => `${100 * value / (top - bottom || 1)}%`;
  const column = (/** @type {string} */ day) => {
    const net = Number(nets.get(day) ?? 0), place = `height: ${share(Math.abs(net))}; bottom: ${share(Math.min(net, 0) - bottom)}`;
    return html`<div tabindex="-1" title="${day_text(day)}: ${money(nets.get(day) ?? 0, currency)}"><span class=${net < 0 ? "bad" : ""} .style=${place}></span></div>`;
  };
  return html`<figure role="img" aria-label=${t("Net of refunds by day. The table has the figures.")}><small>${money(BigInt(top), currency)}</small>
    <div class="columns">${days.map(column)}</div>
    ${days.length <= NAMED_DAYS_MAX ? html`<div class="days">${days.map(day => html`<small>${short_day(day)}</small>`)}</div>`
      : html`<div class="foot"><small>${day_text(from)}</small><small>${day_text(to)}</small></div>`}</figure>`;
}

/** A bar for each of the largest groups. @param {string} by @param {Block} block */
function group_chart(by, { currency, rows }) {
  const shown = rows.slice(0, BARS_MAX), most = Math.max(1, ...shown.map(({ net }) => Math.abs(Number(net))));
  const bar = (/** @type {Sum} */ row) => html`<span>${written(label(by, row))}</span>
    <div><span class=${row.net < 0 ? "bad" : ""} .style=${`width: ${100 * Math.abs(Number(row.net)) / most}%`}></span></div><span>${decimal(row.net, currency)}</span>`;
  return rows.length < 2 ? nothing : html`<figure class="bars" role="img" aria-label=${t("Net of refunds for the largest groups. The table has the figures.")}>${shown.map(bar)}</figure>`;
}

/** @param {Query} query @param {Block} block */
function block_card({ by = "", ...query }, block) {
  const { currency, rows, total } = block, { name, filter } = grouping(by);
  const first = (/** @type {Sum} */ row) => (row === total ? t("Total") : !row.key.startsWith(VALUE) ? label(by, row)
    : html`<a href=${address("payments", { ...query, currency, ...filter(row.key.slice(1)) })}>${written(label(by, row))}</a>`);
  /** @type {Column<Sum>[]} */
  const columns = FIGURES.filter(([figure]) => !["returned", "shared"].includes(figure) || total[figure])
    .map(([figure, name, is_amount, kind]) => ({ name, kind, cell: row => (is_amount ? decimal(row[figure], currency) : number(row[figure])) }));
  return card(t("Totals in {currency}", { currency }), html`<p class="figure">${decimal(total.net, currency)} <small>${currency} · ${t("Net of refunds")}</small></p>
    ${by ? group_chart(by, block) : day_chart(query, block)}${table([{ name, cell: first }, ...columns], rows.slice(0, ROWS_MAX), total)}
    ${rows.length > ROWS_MAX ? html`<p class="soft">${t("These are the largest {shown} of {rows}. The total and the CSV file have all.", { shown: ROWS_MAX, rows: count(rows.length, "row") })}</p>` : nothing}
    ${total.returned ? html`<small>${t("“Reversed unpaid” was charged for payments that never counted as paid, and returned. It is not included in gross.")}</small>` : nothing}`);
}

/** @param {Query} query @param {string[]} tags Those of the newest payments. */
function group_by(query, tags) {
  const by = query.by ?? "", all = new Set([...Object.keys(GROUPINGS), ...tags.map(tag => `tag.${tag}`), by]);
  return html`<div class="inline"><span class="soft">${t("Group by")}</span>
    ${tabs(t("Group by"), [...all].map(it => [grouping(it).name, address("totals", { ...query, by: it }), it === by]))}
    <form @submit=${submitted(({ tag }) => go(address("totals", { ...query, by: `tag.${tag}` })))}>
      <input name="tag" aria-label=${t("Group by another tag")} placeholder=${t("Another tag")} required autocomplete="off" size="12"></form></div>`;
}

/** @param {Visit} visit @returns {Page} */
export function open({ query, signal }) {
  const asked_ms = site_now(), download = new Download();
  /** @type {Watched<Totals & { all: Block[] }>} */
  const totals = watch(signal, async () => {
    const answer = await get("/v1/books/totals", { ...parameters(query), by: query.by }, signal);
    return { ...answer, all: blocks(query.by ?? "", answer.groups) };
  });
  /** @type {Watched<string[]>} */
  const tags = watch(signal, async () => {
    const { lines } = await get("/v1/books/lines", { mch: query.mch }, signal);
    return [...new Set(lines.flatMap((/** @type {{ tags: object | null }} */ line) => Object.keys(line.tags ?? {})))].sort().slice(0, 4);
  });
  const save = (/** @type {Block[]} */ all) => download.button(t("Save as CSV"), file_name("totals", query), async () => {
    require_applied();
    return csv(query, all);
  });
  const view = () => html`${heading(t("Totals"), html`${refresh_button()}
      ${totals.value?.all.length ? save(totals.value.all) : nothing}`)}
    ${filters("totals", query)}${group_by(query, tags.value ?? [])}${download.notice()}
    ${loaded(totals, answer => html`${gaps(answer, asked_ms)}
      ${answer.all.length ? answer.all.map(block => block_card(query, block))
        : html`<div class="card">${empty(t("No payment that finished {span} matches", { span: span_text(query) }), t("Choose other days, or clear the filters."))}</div>`}
      <small>${t("Payments and refunds that finished {span} (UTC{offset}){as_of}. Net of refunds is gross less refunds, before fees.", { span: span_text(query), offset: answer.utc_offset, as_of: as_of_text(answer.as_of) })}</small>`)}`;
  return { title: t("Totals"), view };
}
