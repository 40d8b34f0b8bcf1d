// A month's log of who refunded, and who changed a code.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { get, watch } from "./api.js";
import { t } from "./language.js";
import { cash, loaded, month_of, month_picker } from "./parts.js";
import { search, state_badge } from "./records.js";
import { report_heading } from "./reports.js";
import { DAY_MS, moment } from "./time.js";
import { aside, empty, notice, written } from "./widgets.js";
import { REASONS, word } from "./words.js";

/**
 * @typedef {{ at: number, by: string, user?: string, action: string, out_trade_no?: string, amount?: number, currency?: string,
 *   out_refund_no?: string, code_id?: string, store?: string, record?: Line }} Operation
 * @typedef {{ operations: Operation[], next?: string, complete?: boolean }} Log
 */

const ACTIONS = { refund: t("Refund requested"), code_created: t("Code created"), code_reset: t("Code replaced"), code_revoked: t("Code revoked") };
const AUTHORS = { api: t("Your system"), platform: t("Platform staff"), portal: t("Merchant portal") };

/** @param {Operation} operation */
function row({ at, by, user, action, out_trade_no, amount, currency, code_id, store, record }) {
  const subject = out_trade_no ? html`<a href=${address("payment", { id: out_trade_no })}>${out_trade_no}</a>` : written([store, code_id].filter(Boolean).join(" · "));
  return html`<li><div><span>${word(action, ACTIONS)} ${amount && currency ? html`<b>${cash(amount, currency)}</b>` : nothing}${aside(subject)}
    ${aside(record && html`${state_badge(record)} ${record.at && record.reason !== "NONE" ? word(record.reason, REASONS) : nothing}`)}</span>
    <span class="n">${user ? written(user) : word(by, AUTHORS)}${aside(moment(at))}</span></div></li>`;
}

/** The log has only requests. This adds the record of each refund that is open or has failed. @param {Operation[]} operations @param {AbortSignal} signal */
async function add_records(operations, signal) {
  const refunds = operations.filter(it => it.out_refund_no), lines = [];
  if (!refunds.length) return;
  // Open ones first, so that one that fails meanwhile is not missed. A day allows for clock skew.
  for (const filter of [{ state: "open" }, { state: "FAILED", from: refunds[refunds.length - 1].at - DAY_MS }]) {
    let found;
    do found = await search({ ...filter, kind: "refund", limit: 1000 }, () => false, signal, found);
    while (found.next);
    lines.unshift(...found.lines);
  }
  for (const refund of refunds) refund.record = lines.find(it => it.out_trade_no === refund.out_trade_no && it.out_refund_no === refund.out_refund_no);
}

/** @param {Visit} visit @returns {Page} */
export function open({ query, signal }) {
  const month = month_of(query);
  /** @type {Watched<Log>} */
  const log = watch(signal, async last => {
    /** @type {Log} */
    const page = await get("/operations", { month, after: last?.next }, signal);
    await add_records(page.operations, signal);
    return { ...page, complete: last?.complete !== false && page.complete, operations: [...last?.operations ?? [], ...page.operations] };
  });
  const content = (/** @type {Log} */ { operations, next, complete }) => html`
    ${complete === false ? notice("wait", t("Some operations may be missing from this log.")) : nothing}
    ${operations.length ? html`<div class="card list"><ul class="rows">${operations.map(row)}</ul></div>`
      : next || complete === false ? nothing : html`<div class="card">${empty(t("No operations in this month"), t("Refunds made here, and changes to collection codes, will appear in this log."))}</div>`}
    ${next ? html`<button class="wide" ?disabled=${log.is_busy} @click=${log.reload}>${t("Load more")}</button>` : nothing}
    <small>${t("Refunds by your till or order system are listed under Payments.")}</small>`;
  const view = () => html`${report_heading("operations")}<div class="stack narrow">${month_picker("operations", month)}${loaded(log, content)}</div>`;
  return { title: t("Operation log"), view };
}
