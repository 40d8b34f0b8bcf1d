// Finds the merchants and stores that a name can mean.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { get } from "./api.js";
import { t } from "./language.js";
import { find_merchants, merchant_label } from "./names.js";
import { aside, card, items, merchant_link, written } from "./parts.js";

/** @import { Matches } from "./names.js" */
/**
 * @typedef {{ mch_id: string, name: string }} Store
 * @typedef {{ name: string, merchants: Matches, stores: Store[], total: number }} Places
 */

const STORES_SHOWN = 20;
/** Each word costs three searches. */
const WORDS_MAX = 6;
/** @type {Places} */
export const NOWHERE = { name: "", merchants: { ids: [], total: 0 }, stores: [], total: 0 };

/** A store without a page or a code exists only as its payments' tag. @param {string} name @param {AbortSignal} signal @returns {Promise<Store[]>} */
async function tagged_stores(name, signal) {
  /** @type {{ lines: Line[] }} */
  const { lines } = await get("/v1/books/lines", { "tag.store": name }, signal).catch(() => ({ lines: [] }));
  return [...new Set(lines.map(line => line.mch_id))].map(mch_id => ({ mch_id, name }));
}

/** @param {string} name @param {AbortSignal} signal @returns {Promise<Places>} */
export async function find_places(name, signal) {
  if (!name) return NOWHERE;
  const merchants = await find_merchants(name);
  /** @type {Store[]} */
  const known = await get("/v1/merchants/stores", { q: name, limit: STORES_SHOWN + 1 }, signal);
  const tagged = (await tagged_stores(name, signal)).filter(({ mch_id }) => !known.some(it => it.mch_id === mch_id && it.name === name));
  const stores = [...tagged, ...known];
  return { name, merchants, stores, total: merchants.total + stores.length };
}

/** @param {string} text */
export const words_of = text => text.split(/[\s,;、。]+/).filter(Boolean);

/** Finds the places that a text names, or else those that some of its words name. Returns the other words too. @param {string} text @param {AbortSignal} signal */
export async function pick_places(text, signal) {
  const whole = await find_places(text, signal), words = words_of(text), known = [];
  if (whole.total || words.length < 2) return { places: whole, unknown: whole.total ? [] : words };
  // One or two letters are part of too many names.
  for (const word of words.filter(it => !/^\w\w?$/.test(it)).slice(0, WORDS_MAX)) known.push(await find_places(word, signal));
  const named = known.filter(it => it.total), together = named.length > 1 ? await find_places(named.map(it => it.name).join(" "), signal) : NOWHERE;
  const places = together.total ? together : named[0] ?? NOWHERE;
  return { places, unknown: words.filter(it => !words_of(places.name).includes(it)) };
}

/** The books' filter for a merchant, or for one of its stores. @returns {Query} */
export const place_filter = (mch = "", store = "") => ({ mch, tag: store && "store", tag_value: store });

/** Their links keep any other clues of the search. @param {Places} places @param {Query} query */
export function place_cards({ name, merchants, stores }, query) {
  const item = (/** @type {unknown} */ label, /** @type {string} */ mch, store = "") => html`<li class="heading">${label}
    <a href=${name === query.q ? address("payments", place_filter(mch, store)) : address("search", { ...query, mch, store })}>${t("View payments")}</a></li>`;
  const store_item = (/** @type {Store} */ it) => item(html`<span>${written(it.name)}${aside(written(merchant_label(it.mch_id)))}</span>`, it.mch_id, it.name);
  const all = html`<a href=${address("merchants", { part: name })}>${t("Show all")}</a>`;
  return html`${merchants.total ? card(t("Merchants"), items(merchants.ids.map(id => item(merchant_link(id), id))), all) : nothing}
    ${stores.length ? card(t("Stores"), items(stores.slice(0, STORES_SHOWN).map(store_item))) : nothing}
    ${stores.length > STORES_SHOWN ? html`<small>${t("More stores match. Type more of the name.")}</small>` : nothing}`;
}
