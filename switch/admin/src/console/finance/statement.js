// A merchant's statement: gross, refunds, fees and net of fees, by the providers' bills.

import { html, nothing } from "./lit-html.js";
import { address, current } from "./address.js";
import { get, watch } from "./api.js";
import { account_cell, bill_state, missing_site, reconciliation_heading } from "./bills.js";
import { statement_file } from "./csv.js";
import { day_text, decimal } from "./format.js";
import { t } from "./language.js";
import { merchant_field, merchant_label } from "./names.js";
import { Download, aside, card, empty, field, filter_form, loaded, notice, print_button, table } from "./parts.js";
import { Reconciler, bill_day } from "./reconcile.js";
import { BILLERS, word } from "./words.js";

/** @import { Bill } from "./reconcile.js" */
/**
 * @typedef {{ payments: number, paid: number, refunds: number, refunded: number, discounts: number | null, fees: number, expected_fees: number | null, net: number,
 *   books_net: number | null, difference: number | null }} Sums
 * @typedef {Bill & { mch: string, payments: number, paid: number, refunds: number, refunded: number }} Booked
 * @typedef {{ mch: string, from: string, to: string, currency: string, complete: boolean, total: Sums, rows: (Bill & Sums)[],
 *   from_books?: Booked[], other_currencies?: {}[], gaps: (Bill & { why: string, accepted?: boolean })[], silent_sites: number[], books_error?: string | null }} Statement
 */

/** Figure, name and the classes of its column. @type {[keyof Sums, string, string][]} */
const FIGURES = [
  ["paid", t("Gross"), "n more"],
  ["refunded", t("Refunded"), "n more"],
  ["discounts", t("Discounts"), "n more"],
  ["fees", t("Fees"), "n"],
  ["expected_fees", t("Expected fees"), "n more"],
  ["net", t("Net of fees"), "n strong"],
  ["books_net", t("Net of refunds in books"), "n more"],
  ["difference", t("Difference"), "n more"],
];
const GAPS_MAX = 100;

/** Links to the bill, if a site has reconciled it. @param {Bill} bill */
const day_link = ({ site, service, account, day }) =>
  html`<span class="number">${site ? html`<a href=${address("bill", { site, service, account, day })}>${day_text(day)}</a>` : day_text(day)}</span>`;

/**
 * @template {Sums & { service: string, account: string }} Row
 * @param {{ currency: string, total: Sums }} statement @param {Row[]} rows @param {string} name The first column's. @param {(row: Row) => unknown} first
 */
export function sum_table({ currency, total }, rows, name, first) {
  const amount = (/** @type {number | null} */ minor) => (minor == null ? "–" : decimal(minor, currency));
  return html`<div class="fields sums">${FIGURES.filter(([figure]) => figure !== "expected_fees" && figure !== "books_net")
    .map(([figure, name]) => html`<div><small>${name} (${currency})</small><p class="figure">${amount(total[figure])}</p></div>`)}</div>
    ${table([
      { name, cell: (/** @type {Row} */ row) => html`${first(row)}<small class="aside less">${word(row.service, BILLERS)}<br>
        ${t("Gross")} ${amount(row.paid)}<br>${t("Refunded")} ${amount(row.refunded)}<br>${t("Discounts")} ${amount(row.discounts)}
        ${row.difference ? html`<br>${t("Difference")} ${amount(row.difference)}` : nothing}</small>` },
      { name: t("Account"), cell: account_cell, kind: "more" },
      ...FIGURES.map(([figure, name, kind]) => ({ name, kind, cell: (/** @type {Sums} */ row) => amount(row[figure]) })),
    ], rows)}`;
}

/** @template {{ rows: unknown[], other_currencies?: {}[] }} T @param {T} all @returns {T[]} */
export const by_currency = all => [all, ...(all.other_currencies ?? []).map(it => ({ ...all, ...it }))]
  .filter(it => it.rows.length || !it.other_currencies);

/** Opens this page again, with the option. */
function books_button() {
  const { name, query } = current();
  return html`<a class="button" href=${address(name, { ...query, accepted_from_books: "true" })}>${t("Take accepted days from the books")}</a>`;
}

/** @param {Pick<Statement, "currency" | "from_books">} statement */
export const booked_card = ({ currency, from_books = [] }) => (!from_books.length ? nothing : card(t("Accepted days without a bill"),
  html`<p class="soft">${t("These sums come from the books. They are not reconciled, and their fees are unknown.")}</p>${table([
    { name: t("Day"), cell: row => html`${day_link(row)}${aside(merchant_label(row.mch))}` },
    { name: t("Account"), cell: account_cell, kind: "more" },
    { name: t("Gross"), cell: row => decimal(row.paid, currency), kind: "n more" },
    { name: t("Refunded"), cell: row => decimal(row.refunded, currency), kind: "n more" },
    { name: t("Net of refunds"), cell: row => decimal(row.paid - row.refunded, currency), kind: "n strong" },
  ], from_books.slice(0, GAPS_MAX))}${aside(from_books.length > GAPS_MAX && t("{more} more are not shown.", { more: from_books.length - GAPS_MAX }))}`));

/** Why a statement is not final, by its gaps' `why`. @type {Record<string, string>} */
const CAUSES = {
  missing: t("The totals leave out days without a bill."),
  differs: t("Some bills have differences that nobody has accepted. The totals follow the bills."),
  unfinished: t("Some days must be reconciled again."),
};

/** A site that does not respond may have the bills that seem to be missing. @param {Pick<Statement, "gaps" | "silent_sites">} statement */
export const known_gaps = ({ gaps, silent_sites }) => gaps.filter(({ why }) => why !== "missing" || !silent_sites.length);

/** Each cause of an incomplete statement, once. @param {Pick<Statement, "gaps" | "silent_sites" | "books_error">} statement @param {string} effect */
export function not_final(statement, effect) {
  const { silent_sites, books_error } = statement, gaps = known_gaps(statement);
  const causes = Object.keys(CAUSES).filter(why => gaps.some(gap => gap.why === why)).map(why => CAUSES[why]);
  if (books_error) causes.push(t("The books are not available for the whole period."));
  return html`${silent_sites.map(site => missing_site(site))}
    ${causes.length ? notice("wait", html`<span>${effect} ${causes.join(" ")}${aside(books_error)}</span>`) : nothing}`;
}

/** @param {Statement["gaps"]} gaps @param {Reconciler} reconciler */
export const gap_card = (gaps, reconciler) => (!gaps.length ? nothing : card(t("Missing or unresolved days"), html`${table([
  { name: t("Day"), cell: day_link, kind: "whole" },
  { name: t("Account"), cell: account_cell },
  { name: t("State"), cell: ({ why }) => bill_state(why) },
], gaps.slice(0, GAPS_MAX))}${aside(gaps.length > GAPS_MAX && t("{more} more are not shown.", { more: gaps.length - GAPS_MAX }))}`,
html`${gaps.some(gap => gap.accepted) ? books_button() : nothing}${reconciler.button(t("Reconcile these days"), gaps)}`));

/** @param {Statement} statement @param {Reconciler} reconciler */
const shown = (statement, reconciler) => html`${not_final(statement, t("This statement is not final."))}
  ${statement.total.discounts == null ? notice("wait", html`<span>${t("Discounts shown as – are not deducted. Reconcile those days again.")}</span>`) : nothing}
  ${by_currency(statement).map(part => card(t("{mch}, {from} to {to}", { mch: merchant_label(statement.mch), from: day_text(statement.from), to: day_text(statement.to) }),
    part.rows.length ? sum_table(part, part.rows, t("Day"), day_link) : statement.silent_sites.length ? nothing : empty(t("No reconciled bill of these days includes this merchant"), nothing)))}
  ${booked_card(statement)}${gap_card(known_gaps(statement), reconciler)}
  <small>${t("Days are those of the providers' bills. Net of fees is gross less refunds, the merchant's discounts and fees. Shares are not deducted.")}
    ${t("Channels without bills are not included.")}</small>`;

/** @param {Statement} statement */
function exported(statement) {
  const { mch, currency, from_books = [], gaps, books_error } = statement;
  const headings = [t("Day"), t("Merchant ID"), t("Account"), t("Currency"), t("Paid payments"), t("Gross"), t("Number of refunds"), t("Refunded"),
    t("Discounts"), t("Fees"), t("Net of fees"), t("Note")];
  const bill = (/** @type {Bill} */ { day, service, account }) => ({ day, source: `${word(service, BILLERS)} ${account}` });
  const note = books_error ? t("The books are not available for the whole period.") : "";
  const billed = by_currency(statement).flatMap(part => part.rows.map(row => ({ ...row, ...bill(row), currency: part.currency, note })));
  const booked = from_books.map(row => ({ ...row, ...bill(row), currency, note: t("These sums come from the books. They are not reconciled, and their fees are unknown.") }));
  return statement_file(headings, mch, [...billed, ...booked], gaps.map(bill));
}

/** @param {Visit} visit @returns {Page} */
export function open({ query: { mch, from = bill_day(7), to = bill_day(1), accepted_from_books }, signal }) {
  /** @type {Watched<Statement> | undefined} */
  const statement = mch ? watch(signal, () => get("/v1/statement", { mch, from, to, accepted_from_books }, signal)) : undefined;
  const download = new Download(), reconciler = new Reconciler(signal, () => statement?.reload());
  const actions = (/** @type {Statement} */ value) =>
    html`${download.button(t("Save as CSV"), `statement_${mch}_${value.from}_${value.to}.csv`, async () => exported(value))}${print_button()}`;
  const view = () => html`${reconciliation_heading("statement", statement?.value && !statement.value.silent_sites.length ? actions(statement.value) : nothing)}
    ${filter_form("statement", html`
      ${field(t("From"), "from", { value: from, type: "date" })}${field(t("To"), "to", { value: to, type: "date" })}
      ${merchant_field(mch, { required: true })}<button>${t("Apply")}</button>`)}${download.notice()}${reconciler.notice()}
    ${statement ? loaded(statement, value => shown(value, reconciler))
      : html`<div class="card">${empty(t("Choose a merchant"), t("A statement shows gross, refunds, fees and net of fees."))}</div>`}`;
  return { title: t("Statement"), view };
}
