// One payment, with everything that followed it.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { advice_notice, load_advice } from "./advice.js";
import { watch } from "./api.js";
import { t } from "./language.js";
import { back_link, cash, loaded, refresh_button } from "./parts.js";
import { last_search } from "./payments.js";
import { search, signed_amount, state_badge, still_open, time_of, wallet_id } from "./records.js";
import { Refunder } from "./refund.js";
import { moment, timestamp } from "./time.js";
import { aside, card, empty, facts, heading, written } from "./widgets.js";
import { KINDS, ORIGINS, REASONS, wallet_name, word } from "./words.js";

/** @typedef {{ payment?: Line, others: Line[], advice: import("./advice.js").Advice[] }} Story */

/** While something is open, the screen reloads after pauses that double from the first to the last. */
const FIRST_PAUSE_MS = 1000, LAST_PAUSE_MS = 32_000;
/** Tags with a line of their own, and those that only the checkout needs. */
const UNLISTED_TAGS = ["store", "subject", "appid", "checkout", "wallets"];

const is_payment = (/** @type {Line} */ line) => line.kind === "payment";

/** Records come newest first, so the payment's own is the last that matters. @param {string} out_trade_no @param {AbortSignal} signal @returns {Promise<Story>} */
async function load(out_trade_no, signal) {
  const open = await search({ out_trade_no, state: "open", limit: 1000 }, () => false, signal);
  const has_payment = (/** @type {Line[]} */ lines) => [...open.lines, ...lines].some(is_payment);
  let final;
  do final = await search({ out_trade_no, limit: 1000 }, has_payment, signal, final);
  while (final.next && !has_payment(final.lines));
  const lines = [...still_open(open.lines, final.lines), ...final.lines];
  return { payment: lines.find(is_payment), others: lines.filter(it => !is_payment(it)), advice: await load_advice(lines, signal) };
}

/** @param {Line} line */
const receipt_address = ({ out_trade_no, out_refund_no }) => address("receipt", { id: out_trade_no, refund: out_refund_no });
/** @param {Line} line */
const failure_reason = ({ state, reason }) => ["FAILED", "CLOSED"].includes(state) && reason !== "NONE" && word(reason, REASONS);

/** @param {Line} line */
const follow_up = line => html`<li><div>
  <span>${line.origin ? word(line.origin, ORIGINS) : word(line.kind, KINDS)}${line.refund_reason ? html` · ${written(line.refund_reason)}` : nothing}
    ${aside(moment(time_of(line)))}${aside(line.out_refund_no)}${aside(failure_reason(line))}</span>
  <span class="n">${signed_amount(line)}${aside(state_badge(line))}
    ${aside(line.kind === "refund" && line.state === "SUCCESS" && line.out_refund_no && html`<a href=${receipt_address(line)}>${t("Refund receipt")}</a>`)}</span></div></li>`;

/** @param {Line} payment @param {Story} story @param {Refunder} refunder */
function details(payment, { others, advice }, refunder) {
  const { state, currency, amount, moved, provider, tags } = payment, is_paid = state === "PAID";
  const refunded = is_paid ? others.reduce((all, it) => all - it.net, 0) : 0;
  const reserved = others.filter(it => it.kind === "refund" && !it.at).reduce((all, it) => all + it.amount, 0);
  return html`${advice.map(advice_notice)}
    ${refunder.notices(payment, others)}
    <section class="card order" aria-label=${t("Payment")}><div class="amount"><p class="figure">${cash(is_paid ? moved : amount, currency)}</p>${state_badge(payment, refunded)}</div>
    ${is_paid ? html`<div class="actions spread"><a class="button" href=${receipt_address(payment)}>${t("Receipt")}</a>${refunder.button(payment, refunded + reserved)}</div>` : nothing}
    ${facts([
      [t("Reason"), failure_reason(payment)],
      [t("Order amount"), is_paid && moved !== amount && cash(amount, currency)],
      [t("Refunded"), refunded && cash(refunded, currency)],
      [t("Being refunded"), reserved && cash(reserved, currency)],
      [t("Wallet"), provider && wallet_name(provider)],
      [t("Store"), tags?.store && written(tags.store)],
      [t("Subject"), tags?.subject && written(tags.subject)],
      [t("Time"), timestamp(time_of(payment))],
      [t("Order ID"), payment.out_trade_no],
      [t("Wallet's ID"), wallet_id(payment)],
      [t("Platform's ID"), payment.transaction_id],
      ...Object.entries(tags ?? {}).filter(([name]) => !UNLISTED_TAGS.includes(name))
        .map(([name, value]) => /** @type {[unknown, unknown]} */ ([name === "code" ? t("Collection code") : written(name), written(value)])),
    ])}</section>
    ${others.length ? card(t("Refunds and other records"), html`<ul class="rows">${others.map(follow_up)}</ul>`) : nothing}`;
}

/** @param {Visit} visit @returns {Page} */
export function open({ query: { id = "-" }, signal }) {
  let pause_ms = FIRST_PAUSE_MS, timer = 0;
  /** @type {Watched<Story>} */
  const story = watch(signal, async () => {
    const loaded = await load(id || "-", signal), { accepted_id } = refunder;
    refunder.pending.forget(loaded.others);
    const goes_on = loaded.advice.some(it => !it.line.at) || (accepted_id && !loaded.others.some(it => it.out_refund_no === accepted_id));
    clearTimeout(timer);
    if (goes_on && pause_ms <= LAST_PAUSE_MS) timer = setTimeout(() => signal.aborted || reload(2 * pause_ms), pause_ms);
    return loaded;
  });
  function reload(next_pause_ms = FIRST_PAUSE_MS) {
    pause_ms = next_pause_ms;
    story.reload();
  }
  const refunder = new Refunder(id, signal, () => reload());
  const content = (/** @type {Story} */ loaded) => (loaded.payment ? details(loaded.payment, loaded, refunder)
    : html`<div class="card">${empty(t("No such payment"), t("Check the order ID. A new payment can take a few seconds to appear."))}</div>`);
  const view = () => html`<div class="stack narrow">${back_link(last_search, t("Payments"))}
    ${heading(t("Payment details"), refresh_button(story))}${loaded(story, content)}</div>`;
  return { title: t("Payment details"), view };
}
