// What the search field found, and what it understood.

import { html, nothing } from "./lit-html.js";
import { address, payment_address } from "./address.js";
import { get, site_now, watch } from "./api.js";
import { gaps, parameters, span_text } from "./books.js";
import { is_id, read_clues, read_suffix } from "./clues.js";
import { day_of, money } from "./format.js";
import { by_code, rich, t } from "./language.js";
import { unused_link_card } from "./links.js";
import { merchant_label } from "./names.js";
import { aside, card, empty, heading, loaded, merchant_link, notice, order_link, silent_sites, table, time, translated, written } from "./parts.js";
import { columns } from "./payments.js";
import { NOWHERE, find_places, pick_places, place_cards, place_filter, words_of } from "./places.js";
import { listed_state, with_refunds } from "./refunded.js";

/** @import { Clues } from "./clues.js" */
/** @import { UnusedLink } from "./links.js" */
/** @import { Places } from "./places.js" */
/**
 * @typedef {{ mch_id: string, out_trade_no: string, out_refund_no?: string, by: string, state: string, amount: number, moved: number, currency: string,
 *   transaction_id: string, created_at_ms: number }} Hit
 * @typedef {{ number: string, understood: string, merchant?: string, hits: Hit[], more: boolean, searched: string, complete: boolean,
 *   links?: UnusedLink[], silent: { site: number }[] }} Lookup
 * @typedef {{ filter: Query, lines: Line[], more: boolean, as_of?: number }} Nearby
 * @typedef {{ places: Places, lookup?: Lookup, nearby?: Nearby, id?: string, ignored?: string[] }} Results `id` is yet to be looked up.
 */

/** The last search that led straight to a payment, whose page then says what was understood. */
export let led_to = { address: "", understood: /** @type {unknown} */ ("") };

const is_found = (/** @type {Lookup | undefined} */ lookup) => !!(lookup?.hits.length || lookup?.links);

/** @param {Hit[]} hits */
const hit_table = hits => table([
  { name: t("Amount"), cell: hit => html`<b>${money(hit.moved, hit.currency)}</b>`, kind: "n" },
  { name: t("State"), cell: listed_state, kind: "whole" },
  { name: t("Order ID"), cell: hit => html`${order_link(hit)}
    ${aside(hit.out_refund_no && t("Refund {id}", { id: hit.out_refund_no }))}<small class="aside less">${written(merchant_label(hit.mch_id))}, ${time(hit.created_at_ms)}</small>` },
  { name: t("Merchant"), cell: hit => merchant_link(hit.mch_id), kind: "more" },
  { name: t("Accepted"), cell: hit => time(hit.created_at_ms), kind: "n more" },
], hits);

/** What the ID is, and whether the search was complete. @param {Lookup} lookup */
function summary({ number, understood, hits, links, searched, complete }) {
  if (!complete) return translated(by_code("found.incomplete"), `${understood} ${searched}`);
  return by_code(`found.${hits.length === 1 ? hits[0].by : hits.length ? "many" : links ? "link" : "none"}`, { number }) || understood;
}

/** @param {Lookup} lookup @param {boolean} has_others @param {() => void} reload */
function found(lookup, has_others, reload) {
  const { hits, more, searched, complete } = lookup, silent = silent_sites(lookup.silent, t("The newest payments may be missing."));
  const advice = t("Try the order ID, an ID from the payer's wallet, or an amount and a time such as 25.80 14:30.");
  if (!is_found(lookup) && !has_others) return html`${silent}<div class="card">${empty(summary(lookup), html`${advice}${aside(complete && searched)}`)}</div>`;
  return html`${is_found(lookup) || !complete ? notice("info", summary(lookup)) : nothing}${silent}
    ${hits.length ? card(t("Payments"), hit_table(hits)) : nothing}${lookup.links?.map(link => unused_link_card(lookup.number, link, reload))}
    ${more ? html`<small>${t("More payments match. Enter the merchant ID before the order ID.")}</small>` : nothing}`;
}

/** Includes partial captures and open payments, which need queries of their own. @param {Query} filter @param {AbortSignal} signal @returns {Promise<Nearby>} */
async function find_nearby(filter, signal) {
  const ordered = parameters(filter);
  const captured = { ...ordered, amount_min: "", amount_max: "", amount_decimal: "",
    moved_min: ordered.amount_min, moved_max: ordered.amount_max, moved_decimal: ordered.amount_decimal };
  const pages = [];
  // Open ones first, so that a payment that finishes meanwhile is not missed.
  for (const query of [{ ...ordered, state: "open" }, ordered, ...(filter.amount ? [captured] : [])]) pages.push(await get("/v1/books/lines", query, signal));
  /** @type {Line[]} */
  const lines = [...new Map(pages.flatMap(page => page.lines).map(line => [`${line.transaction_id} ${line.ordinal}`, line])).values()];
  lines.sort((a, b) => (b.at ?? b.created_at) - (a.at ?? a.created_at));
  return { filter, lines: await with_refunds(lines), more: pages.some(page => page.next), as_of: pages[0].as_of };
}

/** @param {Nearby} nearby @param {Query} query @param {number} asked_ms */
function nearby_card({ filter, lines, more, as_of }, query, asked_ms) {
  const suffix = filter.id_suffix && `${t("ID ends in")} ${filter.id_suffix}`;
  const understood = [suffix, `${filter.amount} ${filter.currency}`.trim(), span_text(filter), merchant_label(filter.mch), filter.tag_value].filter(Boolean).join(" · ");
  const earlier = filter.from && html`<a class="button" href=${address("search", { ...query, day: day_of(Date.parse(`${filter.from}T12:00`), 1) })}>${t("Previous day")}</a>`;
  const none = empty(t("No payment matches"), filter.amount && t("Enter the amount before wallet discounts."));
  return html`${gaps({ as_of }, asked_ms)}${card(t("Payments"), html`<p class="soft">${written(understood)}</p>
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

/** The ID among a search's words, if any. One of letters alone is recognised only if it exists. @param {string} text @param {string[]} unknown @param {AbortSignal} signal */
async function id_among(text, unknown, signal) {
  if (unknown.some(is_id)) return words_of(text).filter(is_id).join(" ");
  for (const word of unknown.filter(it => /^[a-z-]+$/i.test(it))) if (is_found(await find_id(word, signal))) return word;
  return "";
}

/** @param {string[]} [words] */
const ignored_text = words => (words?.length ? rich("Ignored in this search: {words}", { words: written(words.join(" ")) }) : "");

/**
 * Searches by amount, time or last digits, unless the words beside them hold an ID or name several places.
 * @param {Query} query `day`, `mch` and `store` refine it. @param {Clues | undefined} clues @param {AbortSignal} signal @returns {Promise<Results>}
 */
async function find_by_clues({ q, day, mch, store }, clues, signal) {
  const text = clues ? clues.merchant : q, split = read_suffix(text);
  // As in "Cafe 1920".
  const is_name = split.id_suffix && split.name && !split.is_marked && (await find_places(text, signal)).total;
  const { id_suffix, name } = is_name ? { id_suffix: "", name: text } : split;
  if (!clues && !id_suffix) return { places: NOWHERE };
  const { places, unknown: ignored } = await pick_places(name, signal), [only] = places.merchants.ids;
  const id = await id_among(name, ignored, signal);
  if (id) return { places: NOWHERE, id };
  if (places.total && !mch) {
    // A merchant covers its own stores.
    if (places.total - places.stores.filter(it => it.mch_id === only).length !== 1) return { places, ignored };
    [mch, store] = only ? [only, ""] : [places.stores[0].mch_id, places.stores[0].name];
  }
  const { amount = "", currency = "", time = "", day: named_day = "" } = clues ?? {};
  const filter = { amount, currency, time, id_suffix, from: day || named_day, to: day || named_day, ...place_filter(mch, store) };
  return { places: NOWHERE, nearby: await find_nearby(filter, signal), ignored };
}

/** @param {Query} query @param {AbortSignal} signal @returns {Promise<Results>} */
async function search(query, signal) {
  const { q } = query, clues = read_clues(q);
  // Names such as "9.9元店" or "7号店" also read as an amount or an ID. IDs alone skip this scan.
  const named = (clues ? clues.merchant && !read_suffix(q).is_marked : !/^[\w|*-]{12,}$/.test(q)) ? await find_places(q, signal) : undefined;
  const by_clues = clues && !named?.total ? await find_by_clues(query, clues, signal) : undefined;
  if (by_clues && !by_clues.id) {
    // A bare integer may be an ID instead of the amount.
    const lookup = clues && /^\d+$/.test(clues.amount) ? await find_id(clues.amount, signal) : undefined;
    return is_found(lookup) || lookup?.silent.length ? { ...by_clues, lookup } : by_clues;
  }
  const id = by_clues?.id ?? q, lookup = await find_id(id, signal), has_match = is_found(lookup);
  // Four digits may also be a whole order ID, which is found even without the books.
  const by_suffix = clues ? undefined : await find_by_clues(query, undefined, signal).catch(error => (has_match ? undefined : Promise.reject(error)));
  const as_amount = { amount: q, currency: "", time: "", day: "", merchant: "" };
  const by_amount = !has_match && /^[1-9]\d{0,6}$/.test(q) && !by_suffix?.nearby?.lines.length ? await find_by_clues(query, as_amount, signal).catch(() => undefined) : undefined;
  const nearby = [by_suffix?.nearby, by_amount?.nearby].find(it => it?.lines.length) ?? (has_match ? undefined : by_suffix?.nearby);
  const ignored = by_clues ? words_of(words_of(id).reduce((rest, word) => rest.replace(word, " "), q.normalize("NFKC"))) : has_match && !nearby ? [] : by_suffix?.ignored;
  const places = lookup?.merchant ? { ...NOWHERE, name: q, merchants: { ids: [lookup.merchant], total: 1 }, total: 1 }
    : by_suffix?.places.total ? by_suffix.places : named ?? (has_match ? NOWHERE : await find_places(q, signal));
  // A short order ID is often part of some merchant's ID or account, which is no reason to stop here.
  const is_ambiguous = lookup?.merchant || lookup?.links || nearby || (places.total && /\D/.test(q));
  if (lookup?.hits.length === 1 && !is_ambiguous && !signal.aborted) {
    led_to = { address: payment_address(lookup.hits[0]), understood: html`${summary(lookup)}${aside(ignored_text(ignored))}` };
    location.replace(led_to.address);
  }
  return { lookup, places, nearby, ignored };
}

/** @param {Visit} visit @returns {Page} */
export function open({ query, signal }) {
  const asked_ms = site_now(), results = watch(signal, () => search({ q: "", ...query }, signal));
  const view = () => html`${heading(rich("Search for “{text}”", { text: written(query.q) }))}${loaded(results, ({ places, lookup, nearby, ignored }) => html`
    ${ignored?.length ? notice("wait", html`<span>${ignored_text(ignored)}</span>`) : nothing}
    ${nearby ? nearby_card(nearby, query, asked_ms) : nothing}${place_cards(places, query)}
    ${lookup ? found(lookup, places.total > 0 || !!nearby, results.reload)
      : places.total || nearby ? nothing : html`<div class="card">${empty(t("No merchant or store matches"), written(query.q))}</div>`}`)}`;
  return { title: t("Search"), view };
}
