// Sums of the totals' groups, and their views. Each sum is of one currency.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { Failure, get, watch } from "./api.js";
import { count, number } from "./format.js";
import { t } from "./language.js";
import { cash, loaded } from "./parts.js";
import { own_store } from "./session.js";
import { aside, card, meter, notice, written } from "./widgets.js";
import { SCENES, wallet_name, word } from "./words.js";

/**
 * @typedef {Record<typeof FIELDS[number], number>} Sum
 * @typedef {Sum & { day: string, currency: string, group?: string, tags_unknown?: boolean }} Group
 * @typedef {{ from: number, as_of?: number, tags_missing?: boolean, groups: Group[] }} Totals
 * @typedef {{ label: string, title: string, value: number, before?: number }} Bar
 */

const FIELDS = /** @type {const} */ (["paid_count", "failed_count", "closed_count", "refund_count", "paid", "refunded", "net"]);
/** Further rows of a breakdown are folded. */
const ROWS_SHOWN = 6;
/** The key of payments whose store is not known. No store's name has a control character. */
const UNKNOWN = "\n";

/** @param {Group[]} groups */
export const sum = groups => /** @type {Sum} */ (Object.fromEntries(FIELDS.map(name => [name, groups.reduce((all, it) => all + it[name], 0)])));

/**
 * @template T
 * @param {T[]} items @param {(item: T) => string} key @returns {Map<string, T[]>}
 */
export function grouped(items, key) {
  const all = new Map();
  for (const item of items) {
    if (!all.has(key(item))) all.set(key(item), []);
    all.get(key(item)).push(item);
  }
  return all;
}

/** Each currency with its groups, yuan first. @param {Group[]} groups */
export const by_currency = groups =>
  [...grouped(groups, it => it.currency)].sort(([a], [b]) => Number(b === "CNY") - Number(a === "CNY") || a.localeCompare(b));

/** @param {number} minor @param {string} currency */
export const refunded_note = (minor, currency) => html`<span class="nowrap">${t("refunded {amount}", { amount: cash(minor, currency) })}</span>`;

/** A store's sums lack the payments whose store is not known. @param {Totals} totals */
export const shortfall = ({ tags_missing }) =>
  (tags_missing && own_store() ? notice("wait", t("The store of some payments is not known, so these sums may be too small.")) : nothing);

/** The sales as one large figure, and what remains after refunds. @param {string} label @param {Sum} sum @param {string} currency @param {unknown} note */
export const figures = (label, { paid, paid_count, refunded, refund_count, net }, currency, note = nothing) => html`
  <div><h2 class="caption">${label}</h2><p class="figure">${cash(paid, currency)}</p>${note}</div>
  <div class="figures">
    <p><small>${t("Sales")}</small><b>${number(paid_count)}</b></p>
    <p><small>${refund_count ? t("Refunds ({count})", { count: refund_count }) : t("Refunds")}</small><b>${cash(refunded, currency)}</b></p>
    <p><small>${t("After refunds")}</small><b>${cash(net, currency)}</b></p></div>`;

/** A column chart. `before` is drawn in grey beside each value. @param {string} label @param {Bar[]} bars @param {string} currency */
export function chart(label, bars, currency) {
  const top = Math.max(...bars.flatMap(it => [it.value, it.before ?? 0]));
  const column = (/** @type {number | undefined} */ value, /** @type {string} */ kind) =>
    (value === undefined ? nothing : html`<i class=${kind} .style=${`height: ${value && Math.max(1.5, 100 * value / top)}%`}></i>`);
  return top ? html`<figure class="chart" role="img" aria-label=${label}><small>${cash(top, currency)}</small>
    <div class="plot">${bars.map(it => html`<div tabindex="-1" title=${it.title}>${column(it.before, "before")}${column(it.value, "now")}<small>${it.label}</small></div>`)}</div>
  </figure>` : nothing;
}

/**
 * Sales by the groups' value, largest first.
 * @param {string} title @param {Group[]} groups @param {string} currency @param {(key: string) => unknown} name
 * @param {string} [yesterday] This day's groups are shown for comparison, and are not counted.
 */
function breakdown(title, groups, currency, name, yesterday) {
  const rows = [...grouped(groups, it => (it.tags_unknown ? UNKNOWN : it.group ?? ""))]
    .map(([key, own]) => ({ key, now: sum(own.filter(it => it.day !== yesterday)), before: sum(own.filter(it => it.day === yesterday)) }))
    .filter(({ now, before }) => now.paid || now.refunded || before.paid)
    .sort((a, b) => b.now.paid - a.now.paid || b.before.paid - a.before.paid);
  if (!rows.some(it => it.key)) return nothing;
  const all = rows.reduce((all, it) => all + it.now.paid, 0) || 1;
  const items = rows.map(({ key, now, before }) => html`<li>
    <span>${name(key)}${aside(html`${count(now.paid_count, "payment")}${now.refunded ? html`&ensp; ${refunded_note(now.refunded, currency)}` : nothing}`)}</span>
    <span class="n"><b>${cash(now.paid, currency)}</b>${aside(yesterday && t("Yesterday {amount}", { amount: cash(before.paid, currency) }))}</span>
    ${meter(now.paid / all)}</li>`);
  const rest = items.splice(ROWS_SHOWN);
  return card(title, html`<ul class="ranking">${items}</ul>
    ${rest.length ? html`<details><summary>${t("Show {count} more", { count: rest.length })}</summary><ul class="ranking">${rest}</ul></details>` : nothing}`);
}

/**
 * Loads a period's totals by wallet, store and scene, after the screen's own report.
 * @param {{ from: string, to?: string }} period @param {AbortSignal} signal
 */
export function watch_breakdowns(period, signal) {
  /** @type {(by: string) => Promise<Group[]>} */
  const load = async by => (await get("/totals", { ...period, by }, signal)).groups;
  // A site of 0.9.0 rejects `by=scene`, which must not discard the other breakdowns.
  const load_scenes = () => load("scene").catch(error => {
    if (Failure.of(error).code !== "INVALID_FIELD") throw error;
    return [];
  });
  const watched = watch(signal, async () =>
    ({ wallets: await load("provider"), stores: own_store() ? [] : await load("tag.store"), scenes: await load_scenes() }));
  /** @param {string} currency @param {{ from: string, to: string }} days Those that are counted. @param {string} [yesterday] */
  function view(currency, days, yesterday) {
    // Midnight may have passed between the screen's reports.
    const own = (/** @type {Group[]} */ groups = []) => groups.filter(it => it.currency === currency && it.day <= days.to);
    const store = (/** @type {string} */ key) =>
      (key === UNKNOWN ? t("Unknown") : key ? html`<a href=${address("payments", { ...days, store: key })}>${written(key)}</a>` : t("No store"));
    const scene = (/** @type {string} */ key) => html`<a href=${address("payments", { ...days, scene: key })}>${word(key, SCENES)}</a>`;
    // Scenes only matter to a merchant with renewals.
    const scenes = own(watched.value?.scenes), has_renewals = scenes.some(it => it.group === "RECURRING");
    return html`<div class="pair">${breakdown(t("By wallet"), own(watched.value?.wallets), currency, wallet_name, yesterday)}
      ${breakdown(t("By store"), own(watched.value?.stores), currency, store, yesterday)}
      ${has_renewals ? breakdown(t("By scene"), scenes, currency, scene, yesterday) : nothing}</div>`;
  }
  const status = () => loaded(watched, () => nothing);
  return { reload: watched.reload, view, status };
}
