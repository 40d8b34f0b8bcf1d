// Payments and refunds: the search by amount, time or ID, and its export.

import { html, nothing } from "./lit-html.js";
import { address, go } from "./address.js";
import { Failure, file, get, watch } from "./api.js";
import { amount_filter } from "./format.js";
import { IS_CHINESE, t } from "./language.js";
import { Task, download, failed, loaded } from "./parts.js";
import { search, signed_amount, state_badge, still_open, time_of } from "./records.js";
import { merchant, own_store } from "./session.js";
import { grouped } from "./sums.js";
import { clock, day_of, day_text, days_text, moment, ms_of, plus_days, today, valid_day } from "./time.js";
import { aside, checked, empty, field, heading, notice, select, tabs, written } from "./widgets.js";
import { KINDS, SCENES, wallet_name, word } from "./words.js";

/** @import { Parameters } from "./address.js" */
/** @import { Lines } from "./records.js" */

/** How far a remembered time may be off. */
const AROUND_MS = 30 * 60_000;
/** A search goes on until it has filled a phone's screen. */
const LINES_MIN = 10;
/** @type {Record<string, [string, Parameters]>} */
const VIEWS = {
  "": [t("All"), {}],
  paid: [t("Paid"), { state: "PAID" }],
  refunds: [t("Refunds"), { kind: "refund" }],
  failed: [t("Failed"), { kind: "payment", state: "FAILED" }],
  closed: [t("Closed"), { kind: "payment", state: "CLOSED" }],
};

/** The last search, to which a payment's screen leads back. */
export let last_search = address("payments");
export const forget_search = () => (last_search = address("payments"));

/** The stores that sold in the last week, loaded once for each session. Reports link to the others. @type {WeakMap<object, string[]>} */
const stores = new WeakMap();

/** @param {AbortSignal} signal */
async function load_stores(signal) {
  const owner = merchant;
  if (own_store() || stores.has(owner)) return;
  /** @type {{ groups: Group[] }} */
  const { groups } = await get("/totals", { from: plus_days(today(), -6), by: "tag.store" }, signal);
  stores.set(owner, [...new Set(groups.flatMap(it => it.group || []))].sort());
}

/** The period to search, and its description. @param {Query} query @returns {[Parameters, string]} */
function period({ id, ending, from, to, time = "" }) {
  if (id && !ending && !from && !to && !time) return [{}, t("All days")];
  const last = valid_day(to) ?? (time && valid_day(from) || today()), first = valid_day(from) ?? plus_days(last, -6);
  if (!/^\d\d:\d\d$/.test(time) || !ms_of(last, time)) return [{ from: first, to: last }, days_text(first, last)];
  const [start, end] = [-AROUND_MS, AROUND_MS].map(it => ms_of(last, time) + it);
  return [{ from: start, to: end }, `${moment(start)} – ${clock(end)}`];
}

/** @param {Query} query @returns {Parameters} */
function filter_of(query) {
  const { amount, id, ending, store, scene, view } = query, [days] = period(query);
  if (`${days.from}` > `${days.to}`) throw new Failure("input", t("The first day must not be after the last."));
  return {
    ...days, ...VIEWS[view]?.[1], ...amount && amount_filter(amount),
    [ending ? "id_suffix" : "number"]: id, "tag.store": own_store() ? "" : store, scene,
  };
}

/** People group long numbers with spaces, and Chinese keyboards have wide digits. @param {string} text */
const typed_id = text => text.normalize("NFKC").replace(/\s/g, "");

/** @param {string} chosen */
const store_picker = chosen =>
  select(t("Store"), "store", [["", t("All stores")], ...(stores.get(merchant) ?? []).map(it => /** @type {[string, string]} */ ([it, it]))], chosen);

/** @param {Query} query */
const form = ({ amount, id, from, to, time, store, scene, view }) => html`
  <form novalidate class="card search" role="search" @submit=${checked(values => go(address("payments", { ...values, id: typed_id(values.id), view })))}>
    ${field(t("Amount"), "amount", { value: amount, mode: "decimal", hint: "0.00", check: text => amount_filter(text) })}
    ${field(t("Transaction or order ID"), "id", { value: id, max: 96, hint: t("transaction's last 4") })}<button class="main">${t("Search")}</button>
    <details ?open=${!!(from || to || time || store || scene)}><summary>${t("More filters")}</summary><div class="fields">
      ${field(t("First day"), "from", { value: from, type: "date" })}${field(t("Last day"), "to", { value: to, type: "date" })}
      ${field(t("At about"), "time", { value: time, type: "time" })}${own_store() ? nothing : store_picker(store)}
      ${select(t("Scene"), "scene", [["", t("All")], ...Object.entries(SCENES)], scene)}</div></details></form>`;

/** @param {Line} line */
function row(line) {
  const { kind, state, provider, tags, out_trade_no } = line, store = !own_store() && tags?.store;
  const what = kind === "payment" && provider ? wallet_name(provider) : word(kind, KINDS);
  return html`<li><a href=${address("payment", { id: out_trade_no })}>
    <span><span>${what}${store ? html` · ${written(store)}` : nothing}</span>${aside(`${clock(time_of(line))} · ${out_trade_no}`)}</span>
    <span class="n">${signed_amount(line)}${aside(state !== "PAID" && state_badge(line))}</span></a></li>`;
}

/** @param {string} title @param {Line[]} lines */
const section = (title, lines) => html`<section class="card list" aria-label=${title}><h2 class="caption">${title}</h2><ul class="rows">${lines.map(row)}</ul></section>`;

/** What to try after a search that found nothing. @param {Query} query */
function advice({ id, amount }) {
  if (id) return t("Enter a whole ID from the customer's bill, or the last 4 or more digits of its transaction ID. For those digits, check the days too.");
  return amount ? t("Enter the amount before any discount, or choose other days.") : t("Try other days, or fewer conditions.");
}

/** @param {{ open: Lines, final: Lines }} found @param {Query} query */
function results({ open, final }, query) {
  const pending = still_open(open.lines, final.lines), days = [...grouped(final.lines, it => day_of(time_of(it)))];
  const none = html`<div class="card">${empty(t("No payments found"), advice(query))}</div>`;
  return html`${final.tags_missing && (query.store || own_store()) ? notice("wait", t("The store of some payments is not known, so this list may lack them.")) : nothing}
    ${final.deleted_before ? notice("wait", t("Records before {day} are no longer stored.", { day: day_text(day_of(final.deleted_before)) })) : nothing}
    ${pending.length ? section(open.next ? t("In progress (the latest {count})", { count: pending.length }) : t("In progress"), pending) : nothing}
    ${days.map(([day, lines]) => section(day === today() ? t("Today") : day_text(day), lines))}
    ${days.length || pending.length ? nothing : final.next ? notice("info", t("Nothing found so far. The search has not reached the earliest day yet.")) : none}`;
}

/** @param {Visit} visit @returns {Page} */
export function open({ query, signal }) {
  last_search = address("payments", query);
  const saving = new Task(), chosen = Object.hasOwn(VIEWS, query.view) ? query.view : "";
  /** @type {Watched<{ open: Lines, final: Lines }>} */
  const found = watch(signal, async last => {
    const filter = filter_of(query), lists_open = !chosen || chosen === "refunds";
    // Open ones first, so that a payment that finishes meanwhile is not missed.
    const open = last?.open ?? (lists_open ? await search({ ...filter, state: "open", limit: 20 }, () => true, signal) : { lines: [] });
    const final = await search(filter, lines => lines.length >= LINES_MIN, signal, last?.final);
    // A few characters that are no whole ID are the end of one, as a customer reads it out.
    if (/^(.{4}|\d{5,12})$/.test(query.id ?? "") && !query.ending && !open.lines.length && !final.lines.length) location.replace(address("payments", { ...query, ending: 1 }));
    else if (!last) watch(signal, () => load_stores(signal));
    return { open, final };
  });
  async function save() {
    const filter = filter_of(query), days = typeof filter.from === "string" ? [filter.from, filter.to] : [today()];
    const exported = (/** @type {Parameters} */ format) => file("/export", { ...filter, ...format }, signal);
    // A site of 0.9.0 has no sheet in English.
    const sheet = exported(IS_CHINESE ? { lang: "zh" } : { format: "sheet" })
      .catch(error => (Failure.of(error).field === "format" ? exported({ excel: true }) : Promise.reject(error)));
    download(await sheet, `${[merchant.mch_id, ...days].join("_")}.csv`);
  }
  const more = () => (found.failure ? failed(found.failure, found.reload)
    : html`<button class="wide" ?disabled=${found.is_busy} @click=${found.reload}>${t("Load more")}</button>`);
  const view = () => html`${heading(html`${t("Payments")} <small>${period(query)[1]}</small>`, found.value?.final.lines.length ? saving.button(t("Export"), save) : nothing)}
    ${saving.notice()}${form(query)}
    ${tabs(t("Status"), Object.entries(VIEWS).map(([view, [text]]) => [text, address("payments", { ...query, view }), view === chosen]))}
    ${found.value ? html`${results(found.value, query)}${found.value.final.next ? more() : nothing}` : loaded(found, () => nothing)}`;
  return { title: t("Payments"), view };
}
