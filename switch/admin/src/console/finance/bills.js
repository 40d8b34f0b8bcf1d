// Reconciliation: the result of each account's day, from all sites.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { get, watch } from "./api.js";
import { count, day_text } from "./format.js";
import { t } from "./language.js";
import { aside, badge, empty, field, filter_form, heading, loaded, notice, refresh_button, table, tabs, written } from "./parts.js";
import { bill_day } from "./reconcile.js";
import { upload_button } from "./upload.js";
import { BILLERS, word } from "./words.js";

/**
 * @typedef {{ id: { site: number, service: string, account: string, day: string }, state: string, differences: number,
 *   fingerprint: string, accepted?: { at_ms: number, by: string, note: string } }} BillDay
 * @typedef {{ days: BillDay[], more: boolean, silent: { site: number, why: string }[], csv_accounts?: string[] }} List
 */

const LISTED_MAX = 200;
/** @type {Record<string, [string, Tone]>} */
const RESULTS = {
  differs: [t("Differs"), "bad"],
  overdue: [t("Overdue"), "bad"],
  missing: [t("Bill missing"), "bad"],
  accepted: [t("Reviewed and accepted"), "info"],
  unfinished: [t("Not finished"), "wait"],
  matched: [t("Matched"), "good"],
};

/** @param {string} code */
export const bill_state = code => badge(...(RESULTS[code] ?? [word(code), "soft"]));
/** @param {{ service: string, account: string }} of */
export const account_cell = ({ service, account }) => html`<span class="number">${word(service, BILLERS)}</span>${aside(account)}`;
/** @param {number} site @param {string} [why] */
export const missing_site = (site, why) =>
  notice("bad", html`<span>${t("Results of site {site} are missing, so this page is incomplete.", { site })}${aside(why)}</span>`);

/** Each page's heading and tab. */
const PAGES = { bills: [t("Reconciliation"), t("Providers' bills")], statement: [t("Statement"), t("Merchants' statements")], month: [t("Month end"), t("Month end")] };

/** @param {keyof typeof PAGES} page @param {unknown} actions */
export const reconciliation_heading = (page, actions) =>
  html`${heading(PAGES[page][0], actions)}${tabs(t("Reconciliation"), Object.entries(PAGES).map(([name, [, tab]]) => [tab, address(name), name === page]))}`;

/** @param {BillDay[]} days */
const day_table = days => table([
  { name: t("Day"), cell: ({ id }) => html`<a href=${address("bill", id)}>${day_text(id.day)}</a>`, kind: "whole" },
  { name: t("Account"), cell: ({ id }) => account_cell(id) },
  { name: t("State"), cell: ({ state, differences }) => html`${bill_state(state)}${aside(differences && count(differences, "difference"))}` },
  { name: t("Note"), cell: ({ accepted }) => accepted && html`${written(accepted.note)}${aside(accepted.by)}`, kind: "more" },
  { name: t("By site"), cell: ({ id }) => id.site, kind: "n more" },
], days);

/** @param {List} list @param {string} [day] The filter's. */
const listed = ({ days, more, silent }, day) => html`${silent.map(({ site, why }) => missing_site(site, why))}
  <section class="card" aria-label=${t("Providers' bills")}>${days.length ? day_table(days) : empty(t("No results found"),
    html`${t("A day appears here once it is reconciled.")} <a href=${address("month", { month: (day || bill_day(1)).slice(0, 7) })}>${t("Show the missing days")}</a>`)}
    ${more ? html`<small>${t("There are more. Days that need attention come first; filter to see the others.")}</small>` : nothing}</section>`;

/** @param {Visit} visit @returns {Page} */
export function open({ query: { account, day }, signal }) {
  /** @type {Watched<List>} */
  const list = watch(signal, () => get("/v1/bills", { account, day, limit: LISTED_MAX }, signal));
  const view = () => html`${reconciliation_heading("bills", html`${upload_button(list.value?.csv_accounts ?? [], { day }, list.reload)}${refresh_button()}`)}
    ${filter_form("bills", html`
      ${field(t("Account"), "account", { value: account, hint: t("Any") })}${field(t("Day"), "day", { value: day, type: "date" })}<button>${t("Apply")}</button>`)}
    ${loaded(list, value => listed(value, day))}`;
  return { title: t("Reconciliation"), view };
}
