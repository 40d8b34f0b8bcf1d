// What the search field found, and what it understood.

import { html, nothing } from "./lit-html.js";
import { address, payment_address } from "./address.js";
import { get, site_now, watch } from "./api.js";
import { gaps, parameters, span_text } from "./books.js";
import { read_clues } from "./clues.js";
import { day_of, money } from "./format.js";
import { by_code, rich, t } from "./language.js";
import { find_merchants, merchant_label } from "./names.js";
import { aside, card, empty, heading, items, loaded, merchant_link, notice, silent_sites, table, time, translated, written } from "./parts.js";
import { columns } from "./payments.js";
import { listed_state, with_refunds } from "./refunded.js";

/** @import { Page, Query, Visit } from "./address.js" */
/** @import { Clues } from "./clues.js" */
/** @import { Matches } from "./names.js" */
/** @import { Line } from "./payments.js" */
/**
 * @typedef {{ mch_id: string, out_trade_no: string, out_refund_no?: string, by: string, state: string, amount: number, moved: number, currency: string,
 *   transaction_id: string, created_at_ms: number }} Hit
 * @typedef {{ number: string, understood: string, merchant?: string, hits: Hit[], more: boolean, searched: string, complete: boolean,
 *   silent: { site: number }[] }} Lookup
 * @typedef {{ filter: Query, lines: Line[], more: boolean, as_of?: number }} Nearby
 */

/** The last search that led straight to a payment, whose page then says what was understood. */
export let led_to = { address: "", understood: /** @type {unknown} */ ("") };

/** @type {Matches} */
const NOBODY = { ids: [], total: 0 };

/** @param {Hit[]} hits */
const hit_table = hits => table([
  { name: t("Amount"), cell: hit => html`<b>${money(hit.moved, hit.currency)}</b>`, kind: "n" },
  { name: t("State"), cell: listed_state, kind: "whole" },
  { name: t("Order ID"), cell: hit => html`<a class="number" href=${payment_address(hit)}>${hit.out_trade_no}</a>
    ${aside(hit.out_refund_no && t("Refund {id}", { id: hit.out_refund_no }))}<small class="aside less">${written(merchant_label(hit.mch_id))}, ${time(hit.created_at_ms)}</small>` },
  { name: t("Merchant"), cell: hit => merchant_link(hit.mch_id), kind: "more" },
  { name: t("Accepted"), cell: hit => time(hit.created_at_ms), kind: "n more" },
], hits);

/** What the ID is, and whether the search was complete. @param {Lookup} lookup */
function summary({ number, understood, hits, searched, complete }) {
  if (!complete) return translated(by_code("found.incomplete"), `${understood} ${searched}`);
  return by_code(`found.${hits.length === 1 ? hits[0].by : hits.length ? "many" : "none"}`, { number }) || understood;
}

/** @param {Lookup} lookup @param {boolean} has_merchants */
function found(lookup, has_merchants) {
  const { hits, more, searched, complete } = lookup, silent = silent_sites(lookup.silent, t("The newest payments may be missing."));
  const advice = t("Try the order ID, an ID from the payer's wallet, or an amount and a time such as 25.80 14:30.");
  if (!hits.length && !has_merchants) return html`${silent}<div class="card">${empty(summary(lookup), html`${advice}${aside(complete && searched)}`)}</div>`;
  return html`${hits.length || !complete ? notice("info", summary(lookup)) : nothing}${silent}
    ${hits.length ? card(t("Payments"), hit_table(hits)) : nothing}
    ${more ? html`<small>${t("More payments match. Enter the merchant ID before the order ID.")}</small>` : nothing}`;
}

/** Includes partial captures and open payments, which need queries of their own. @param {Clues} clues @param {string} mch @param {AbortSignal} signal @returns {Promise<Nearby>} */
async function find_nearby({ amount, currency, time, day }, mch, signal) {
  const filter = { amount, currency, time, mch, from: day, to: day }, ordered = parameters(filter);
  const captured = { ...ordered, amount_min: "", amount_max: "", moved_min: ordered.amount_min, moved_max: ordered.amount_max };
  const pages = [];
  // Open ones first, so that a payment that finishes meanwhile is not missed.
  for (const query of [{ ...ordered, state: "open" }, ordered, ...(amount ? [captured] : [])]) pages.push(await get("/v1/books/lines", query, signal));
  /** @type {Line[]} */
  const lines = [...new Map(pages.flatMap(page => page.lines).map(line => [`${line.transaction_id} ${line.ordinal}`, line])).values()];
  lines.sort((a, b) => (b.at ?? b.created_at) - (a.at ?? a.created_at));
  return { filter, lines: await with_refunds(lines), more: pages.some(page => page.next), as_of: pages[0].as_of };
}

/** @param {Nearby} nearby @param {Query} query @param {number} asked_ms */
function nearby_card({ filter, lines, more, as_of }, query, asked_ms) {
  const understood = [`${filter.amount} ${filter.currency}`.trim(), span_text(filter), merchant_label(filter.mch)].filter(Boolean).join(" · ");
  const earlier = filter.from && html`<a class="button" href=${address("search", { ...query, day: day_of(Date.parse(`${filter.from}T12:00`), 1) })}>${t("Previous day")}</a>`;
  const none = empty(t("No payment matches"), t("Enter the amount before wallet discounts. Add the currency unless it has two decimals, as in 500 JPY."));
  return html`${gaps({ as_of }, asked_ms)}${card(t("Payments"), html`<p class="soft">${understood}</p>
    ${more ? notice("wait", t("More payments may match. Add a merchant or a time, or open the full list.")) : nothing}
    ${lines.length ? table(columns(t("Time")), lines) : more ? nothing : none}`,
  html`${earlier}<a class="button" href=${address("payments", filter)}>${t("Full list")}</a>`)}`;
}

/** @param {string} q @param {AbortSignal} signal @returns {Promise<Lookup | undefined>} */
async function find_id(q, signal) {
  // A name in Chinese holds no ID.
  if (!/[\w|*-]/.test(q.normalize("NFKC"))) return undefined;
  /** @type {Lookup} */
  const lookup = await get("/v1/lookup", { q }, signal);
  return { ...lookup, hits: await with_refunds(lookup.hits.map(hit => ({ ...hit, moved: hit.moved ?? hit.amount }))) };
}

/**
 * `day` and `mch` refine a search by amount or time. `name` is the text that found the merchants.
 * @param {Query} query @param {AbortSignal} signal @returns {Promise<{ name: string, merchants: Matches, lookup?: Lookup, nearby?: Nearby }>}
 */
async function search({ q = "", day, mch = "" }, signal) {
  const clues = read_clues(q);
  // Names such as "9.9元店" or "7号店" also read as an amount or an ID. IDs alone skip this scan.
  const named = (clues ? clues.merchant : !/^[\w|*-]{12,}$/.test(q)) ? await find_merchants(q) : undefined;
  if (clues && !named?.total) {
    const name = mch || clues.merchant, merchants = name ? await find_merchants(name) : NOBODY;
    if (merchants.total > 1) return { name, merchants };
    if (!name || merchants.total) return { name, merchants: NOBODY, nearby: await find_nearby({ ...clues, day: day || clues.day }, merchants.ids[0] ?? "", signal) };
  }
  const name = clues && !named?.total ? clues.merchant : q, lookup = await find_id(name, signal);
  const merchants = lookup?.merchant ? { ids: [lookup.merchant], total: 1 } : named ?? (lookup?.hits.length ? NOBODY : await find_merchants(q));
  // A short order ID is often part of some merchant's ID or account, which is no reason to stop here.
  const is_merchant = lookup?.merchant || (merchants.total && /\D/.test(q));
  if (lookup?.hits.length === 1 && !is_merchant && !signal.aborted) {
    led_to = { address: payment_address(lookup.hits[0]), understood: summary(lookup) };
    location.replace(led_to.address);
  }
  return { name, lookup, merchants };
}

/** @param {Matches} merchants @param {string} name @param {Query} query */
function merchant_card({ ids }, name, query) {
  const payments = (/** @type {string} */ mch) => (name === query.q ? address("payments", { mch }) : address("search", { ...query, mch }));
  return card(t("Merchants"), items(ids.map(id => html`<li class="heading">${merchant_link(id)}<a href=${payments(id)}>${t("View payments")}</a></li>`)),
    html`<a href=${address("merchants", { part: name })}>${t("Show all")}</a>`);
}

/** @param {Visit} visit @returns {Page} */
export function open({ query, signal }) {
  const asked_ms = site_now(), results = watch(signal, () => search(query, signal));
  const view = () => html`${heading(rich("Search for “{text}”", { text: written(query.q) }))}${loaded(results, ({ name, merchants, lookup, nearby }) => html`
    ${merchants.total ? merchant_card(merchants, name, query) : nothing}
    ${nearby ? nearby_card(nearby, query, asked_ms) : lookup ? found(lookup, merchants.total > 0)
      : merchants.total ? nothing : html`<div class="card">${empty(t("No merchant matches"), written(name))}</div>`}`)}`;
  return { title: t("Search"), view };
}
