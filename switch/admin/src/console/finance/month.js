// Closing a month: every merchant's sums, what is still unresolved, and one file.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { Failure, file, watch } from "./api.js";
import { reconciliation_heading } from "./bills.js";
import { count, day_text, money } from "./format.js";
import { IS_CHINESE, t } from "./language.js";
import { Download, aside, card, empty, field, filter_form, loaded, notice, table, written } from "./parts.js";
import { Reconciler, bill_day } from "./reconcile.js";
import { booked_card, by_currency, gap_card, known_gaps, not_final, sum_table } from "./statement.js";

/** @import { Statement, Sums } from "./statement.js" */
/**
 * @typedef {Omit<Statement, "mch" | "rows"> & { rows: ({ mch: string, service: string, account: string, differs: boolean } & Sums)[], names: Record<string, string>,
 *   unbilled: { mch: string, channel_name: string, currency: string, paid: number, refunded: number }[] }} Month
 */

const ROWS_MAX = 200;

/** The current month ends with yesterday. @param {string} month */
function period(month) {
  if (!/^\d{4}-(0[1-9]|1[0-2])$/.test(month)) throw new Failure("input", t("Enter a month such as 2026-12")).at("month");
  const [year, number] = month.split("-").map(Number), last = new Date(Date.UTC(year, number, 0)).toISOString().slice(0, 10);
  const from = `${month}-01`, to = [last, bill_day(1)].sort()[0];
  if (to < from) throw new Failure("input", t("No day of this month is over yet")).at("month");
  return { from, to };
}

/** @param {Month} month @param {string} page @param {{ mch: string, utc_offset?: string }} query */
function merchant({ from, to, names }, page, query) {
  const name = Object.hasOwn(names, query.mch) ? names[query.mch] : "";
  return html`<a href=${address(page, { ...query, from, to })}>${written(name || query.mch)}</a>${aside(name && query.mch)}`;
}

/** @param {unknown[]} rows */
const cut = rows => (rows.length > ROWS_MAX ? aside(t("These are the first {shown} of {rows}. The CSV file has all.", { shown: ROWS_MAX, rows: count(rows.length, "row") })) : nothing);

/** @param {Month} month */
const billed = month => html`${sum_table(month, month.rows.slice(0, ROWS_MAX), t("Merchant"),
  ({ mch }) => (mch ? merchant(month, "statement", { mch }) : html`${t("No merchant")}${aside(t("Only in the bill"))}`))}${cut(month.rows)}
  ${aside(month.rows.some(row => row.differs) && t("Some bills differ from the books. These sums follow the bills."))}`;

/** @param {Month} month */
const unbilled = month => card(t("Channels without bills"), html`<p class="soft">${t("These sums come from the books. They are not reconciled, and their fees are unknown.")}</p>${table([
  { name: t("Merchant"), cell: ({ mch }) => merchant(month, "totals", { mch, utc_offset: "+08:00" }) },
  { name: t("Channel"), cell: row => row.channel_name },
  { name: t("Gross"), cell: row => money(row.paid, row.currency), kind: "n more" },
  { name: t("Refunded"), cell: row => money(row.refunded, row.currency), kind: "n more" },
  { name: t("Net of refunds"), cell: row => money(row.paid - row.refunded, row.currency), kind: "n strong" },
], month.unbilled.slice(0, ROWS_MAX))}${cut(month.unbilled)}`);

/** @param {Month} month @param {Reconciler} reconciler */
const shown = (month, reconciler) => html`${month.complete ? notice("good", t("Every bill up to {day} is reconciled or accepted.", { day: day_text(month.to) }))
    : not_final(month, t("These sums are not final, so they cannot be exported yet."))}
  ${gap_card(known_gaps(month), reconciler)}
  ${by_currency(month).map(part => card(t("Bills of {from} to {to}", { from: day_text(month.from), to: day_text(month.to) }),
    part.rows.length ? billed(part) : empty(t("No reconciled bill of these days has a transaction"), nothing)))}
  ${booked_card(month)}${month.unbilled.length ? unbilled(month) : nothing}
  <small>${t("Days are those of the providers' bills. Net of fees is gross less refunds, the merchant's discounts and fees. Shares are not deducted.")}</small>`;

/** @param {Visit} visit @returns {Page} */
export function open({ query: { month = bill_day(Number(bill_day(0).slice(8))).slice(0, 7), accepted_from_books }, signal }) {
  /** A large platform's month takes longer than `get` waits. @type {Watched<Month>} */
  const watched = watch(signal, async () => JSON.parse(await (await file("/v1/statements", { ...period(month), accepted_from_books })).text()));
  const download = new Download(), reconciler = new Reconciler(signal, watched.reload);
  const save = (/** @type {Month} */ { from, to }) =>
    download.button(t("Save as CSV"), `statements_${from}_${to}.csv`, () => file("/v1/statements/export", { from, to, accepted_from_books, lang: IS_CHINESE ? "zh" : "en" }));
  const view = () => html`${reconciliation_heading("month", watched.value?.complete ? save(watched.value) : nothing)}
    ${filter_form("month", html`
      ${field(t("Month"), "month", { value: month, type: "month", required: true, check: period })}<button>${t("Apply")}</button>`)}
    ${download.notice()}${reconciler.notice()}${loaded(watched, value => shown(value, reconciler))}`;
  return { title: t("Month end"), view };
}
