// A month's statement: sums and fees from the wallets' bills.

import { html, nothing } from "./lit-html.js";
import { get, watch } from "./api.js";
import { statement_file } from "./csv.js";
import { count } from "./format.js";
import { t } from "./language.js";
import { IS_WECHAT, Task, cash, download, loaded, month_of, month_picker } from "./parts.js";
import { report_heading } from "./reports.js";
import { merchant, merchant_name } from "./session.js";
import { grouped, refunded_note } from "./sums.js";
import { days_text, month_text, short_day } from "./time.js";
import { aside, card, empty, facts, notice, print_button, table, written } from "./widgets.js";
import { wallet_name } from "./words.js";

/**
 * @typedef {{ payments: number, paid: number, refunds: number, refunded: number, discounts: number | null, fees: number, net: number }} Sums
 * @typedef {{ day: string, provider: string }} Bill
 * @typedef {{ currency: string, total: Sums, rows: (Sums & Bill)[] }} Part
 * @typedef {{ from: string, to: string, complete: boolean, partial?: boolean, incomplete_days: Bill[], currencies: Part[] }} Statement
 */

/** @param {Statement} statement */
function incomplete({ partial, incomplete_days: bills }) {
  if (partial) return notice("wait", t("Part of the service is not responding, so this statement is incomplete and cannot be exported or printed. It will update by itself."));
  const listed = (/** @type {Bill[]} */ own) =>
    (own.length > 5 ? count(own.length, "day") : own.map(it => short_day(it.day)).join(", "));
  return notice("wait", html`<span>${t("These bills are missing or not final, so the statement may change:")}
    ${[...grouped(bills, it => it.provider)].map(([provider, own]) => aside(`${wallet_name(provider)} · ${listed(own)}`))}</span>`);
}

/** @param {Part} part @param {Statement} statement */
function part_view({ currency, total, rows }, { from, to }) {
  const money = (/** @type {number} */ minor) => cash(minor, currency);
  return html`<section class="card order"><div class="amount"><h2 class="caption">${t("After refunds and fees, {days}", { days: days_text(from, to) })}</h2>
    <p class="figure">${money(total.net)}</p></div>${facts([
      [t("Merchant"), written(merchant_name())],
      [t("Period"), `${from} – ${to}`],
      [t("Payments ({count})", { count: total.payments }), money(total.paid)],
      [t("Refunds ({count})", { count: total.refunds }), money(-total.refunded)],
      [t("Your discounts"), total.discounts === null ? t("Unknown") : total.discounts && money(-total.discounts)],
      [t("Fees"), money(-total.fees)],
    ])}</section>
    ${card(t("By day"), table([
      { name: t("Day"), cell: row => html`${short_day(row.day)}${aside(wallet_name(row.provider))}`, kind: "whole" },
      { name: t("Received"), cell: row => html`${money(row.paid)}${aside(row.refunded && refunded_note(row.refunded, currency))}
        ${aside(row.discounts && t("discounts {amount}", { amount: money(row.discounts) }))}`, kind: "n" },
      { name: t("Net"), cell: row => html`${money(row.net)}${aside(t("fees {amount}", { amount: money(row.fees) }))}`, kind: "n" },
    ], rows))}`;
}

/** @param {Statement} statement */
function exported({ currencies, incomplete_days }) {
  const headings = [t("Day"), t("Merchant ID"), t("Wallet"), t("Currency"), t("Sales"), t("Received"), t("Number of refunds"), t("Refunded"),
    t("Your discounts"), t("Fees"), t("Net"), t("Note")];
  const rows = currencies.flatMap(({ currency, rows }) => rows.map(row => ({ ...row, currency, source: wallet_name(row.provider) })));
  return statement_file(headings, merchant.mch_id, rows, incomplete_days.map(({ day, provider }) => ({ day, source: wallet_name(provider) })));
}

/** @param {Visit} visit @returns {Page} */
export function open({ query, signal }) {
  const month = month_of(query), saving = new Task();
  /** @type {Watched<Statement>} */
  const watched = watch(signal, () => get("/statement", { month }, signal));
  const none = html`<div class="card">${empty(t("No bills for {month} yet", { month: month_text(month) }), t("Wallets issue each day's bill on the next day. Until then, see Totals."))}</div>`;
  const content = (/** @type {Statement} */ statement) => html`${statement.complete ? nothing : incomplete(statement)}
    ${statement.currencies.length ? statement.currencies.map(it => part_view(it, statement)) : statement.partial ? nothing : none}
    <small>${t("The statement follows the wallets' bills. Payments without a bill, such as some card payments, are not in it.")}</small>`;
  const actions = (/** @type {Statement} */ statement) => html`<div class="actions">
    ${saving.button(t("Export"), async () => download(exported(statement), `statement_${merchant.mch_id}_${month}.csv`))}${IS_WECHAT ? nothing : print_button()}</div>`;
  const view = () => html`${report_heading("statement")}<div class="stack narrow">
    <div class="heading bottom">${month_picker("statement", month)}${watched.value?.currencies.length && !watched.value.partial ? actions(watched.value) : nothing}</div>${saving.notice()}${loaded(watched, content)}</div>`;
  return { title: t("Statement"), view };
}
