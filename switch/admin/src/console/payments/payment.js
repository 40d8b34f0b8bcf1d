// The story of one payment.

import { html, nothing } from "./lit-html.js";
import { action_buttons } from "./actions.js";
import { address, payment_address } from "./address.js";
import { get, may_change, may_support, watch } from "./api.js";
import { payout_warning, why_waiting } from "./evidence.js";
import { money } from "./format.js";
import { IS_CHINESE, by_code, t } from "./language.js";
import { merchant_label } from "./names.js";
import { card, copyable, empty, facts, heading, items, loaded, merchant_link, notice, silent_sites, state, state_of, time, written } from "./parts.js";
import { pending_notices, pending_refunds, refundable, shared_sum, start_refund } from "./refund.js";
import { record_returned } from "./returned.js";
import { led_to } from "./search.js";
import { timeline } from "./timeline.js";
import { delivery_table, resend_button, retry_button } from "./webhook.js";
import { FOLLOW_UPS, METHODS, ORIGINS, REASONS, SCENES, follow_up_id, is_sharing, record_state, word } from "./words.js";

/**
 * @typedef {{ stan: string, rrn: string, transmission_time: string }} CardIds
 * @typedef {{ ordinal: number, channel_name: string, account: string, state: string, charge_no: string, card?: CardIds, channel_ref: string,
 *   reason: string, sentence: string }} Attempt
 * @typedef {{ out_refund_no?: string, kind: string, state: string, amount: number, refund_no: string, card?: CardIds, channel_ref: string,
 *   reason: string, receiver?: string, origin?: string, refund_reason?: string, created_at_ms: number, finished_at_ms: number, sentence: string }} Refund
 * @typedef {{ event_id?: string, out_refund_no?: string, delivery: string, sentence: string, next_retry_ms?: number,
 *   attempts?: import("./webhook.js").Delivery[] }} Event
 * @typedef {{ mch_id: string, out_trade_no: string, transaction_id: string, state: string, reason: string, amount: number,
 *   currency: string, moved: number, refunded: number, reserved: number, sentence: string, method: string, scene: string,
 *   created_at_ms: number, finished_at_ms: number, expires_at_ms: number, shut_until_ms?: number, tags_known: boolean,
 *   beginning_gone: boolean, excerpt: boolean, texts?: { kind: string, of: string, text: string }[],
 *   records: { at_ms: number, text: string, sentence: string }[], answers?: { at_ms: number, channel: string, text: string }[],
 *   attempts: Attempt[], refunds: Refund[], events: Event[], waits: import("./decide.js").InDoubt[],
 *   executes_by_ms?: number, lacks_acceptance?: boolean, payer_amount?: number, cancelled?: boolean,
 *   authorised?: boolean, sharing?: boolean, link_id?: string, silent: { site: number }[] }} Story
 */

/** Whether more is about to happen. A settled story is not asked for again: the site reads its log for it. @param {Story} story */
const goes_on = ({ finished_at_ms, shut_until_ms, refunds, events }) => !shut_until_ms
  && (!finished_at_ms || refunds.some(refund => !refund.finished_at_ms) || events.some(({ delivery }) => delivery === "waiting"));

/** @param {string | undefined} text */
const number_of = text => text && copyable(text);

/** An acquirer knows only the ISO 8583 values. @param {string} id @param {CardIds} [ids] @returns {[string, unknown][]} */
const sent_ids = (id, ids) => (ids
  ? [["STAN", copyable(ids.stan)], ["RRN", copyable(ids.rrn)], [t("Transmission time (UTC)"), ids.transmission_time]]
  : [[t("Our ID at the provider"), number_of(id)]]);

/** @param {Story} story */
function details(story) {
  const { currency, moved, refunded, reserved, finished_at_ms, expires_at_ms } = story;
  const shared = shared_sum(story);
  return facts([
    [t("Merchant"), merchant_link(story.mch_id)],
    [t("Order ID"), copyable(story.out_trade_no)],
    [t("Transaction ID"), copyable(story.transaction_id)],
    [t("Order amount"), money(story.amount, currency)],
    [t("Charged"), moved && money(moved, currency)],
    [t("Refunded"), refunded && money(refunded, currency)],
    [t("Being refunded"), reserved && money(reserved, currency)],
    [t("Shared before refunds"), shared && money(shared, currency)],
    [t("Reason"), word(story.reason, REASONS)],
    [t("Method"), word(story.method, METHODS)],
    [t("Scene"), word(story.scene, SCENES)],
    [t("Accepted"), story.created_at_ms && time(story.created_at_ms)],
    [t("Finished"), finished_at_ms && time(finished_at_ms)],
    [story.authorised ? t("Capture by") : t("Expires"), !finished_at_ms && expires_at_ms && time(expires_at_ms)],
    [t("May execute until"), story.executes_by_ms && time(story.executes_by_ms)],
  ]);
}

/** @param {Story} story */
function texts({ texts = [], tags_known, mch_id }) {
  const [tags, notes] = ["tag", "note"].map(wanted => texts.filter(({ kind }) => kind === wanted));
  const same = (/** @type {string} */ tag, /** @type {string} */ tag_value) =>
    (tag_value ? html`<a href=${address("payments", { mch: mch_id, tag, tag_value })}>${written(tag_value)}</a>` : t("(empty)"));
  return html`${card(t("Tags"), tags.length ? facts(tags.map(({ of, text }) => [written(of), same(of, text)]))
      : html`<p class="soft">${tags_known ? t("The merchant sent none.") : t("This site no longer stores them.")}</p>`)}
    ${notes.length ? card(t("Operators' notes"), facts(notes.map(({ of, text }) => [of, written(text)]))) : nothing}`;
}

/** In Chinese, the state and the reason say what the site's sentence does. @param {Attempt | Refund} step */
const outcome = ({ reason, sentence }) => html`<p>${IS_CHINESE ? word(reason, REASONS) : sentence}</p>`;

/** @param {Story} story @param {Attempt} attempt */
const attempt_state = ({ authorised, refunds }, { state }) =>
  (state === "AWAITING" && (authorised || refunds.some(({ kind }) => kind === "CAPTURE")) ? "AUTHORISED" : state);

/** @param {Story} story @param {Attempt} attempt */
const attempt_item = (story, attempt) => html`<li><div class="heading"><h3>${attempt.ordinal}. ${attempt.channel_name}</h3>${state(attempt_state(story, attempt))}</div>
  ${outcome(attempt)}
  ${facts([...sent_ids(attempt.charge_no, attempt.card),
    [attempt.state === "DECLINED" ? t("The provider's code") : t("Provider's transaction ID"), number_of(attempt.channel_ref)], [t("Account"), attempt.account]])}</li>`;

/** @param {Story} story @param {number} at @param {string} [out_refund_no] */
const receipt_link = ({ mch_id, out_trade_no }, at, out_refund_no) =>
  html`<a class="button" href=${address("receipt", { mch: mch_id, out_trade_no, out_refund_no, at })}>${t("Receipt")}</a>`;

/** A refund, capture or share. @param {Story} story @param {Refund} step */
function follow_up_item(story, step) {
  const { kind, out_refund_no, finished_at_ms } = step, name = step.origin ? word(step.origin, ORIGINS) : word(kind, FOLLOW_UPS);
  // The books sign receipts only for payments and refunds.
  const has_receipt = finished_at_ms && ["MERCHANT", "EXTERNAL"].includes(kind);
  // At a card host, this reason also covers the card's limits.
  const lacks_funds = kind === "MERCHANT" && step.state === "FAILED" && step.reason === "INSUFFICIENT_FUNDS" && story.method !== "CARD";
  return html`<li><div class="heading"><h3>${kind === "FINISH" ? name : t("{kind} of {amount}", { kind: name, amount: money(step.amount, story.currency) })}</h3>
      <div class="actions">${state_of(step)}${has_receipt ? receipt_link(story, finished_at_ms, out_refund_no) : nothing}</div></div>
    ${outcome(step)}${lacks_funds ? html`<p>${t("The merchant must top up its balance at the provider, and then refund again.")}</p>` : nothing}${facts([
      [follow_up_id(kind), kind !== "CAPTURE" && number_of(out_refund_no)],
      [t("Receiver"), step.receiver],
      ...sent_ids(step.refund_no, step.card),
      [step.state === "FAILED" && step.reason !== "OPERATOR" ? t("The provider's code") : t("Provider's transaction ID"), number_of(step.channel_ref)],
      [is_sharing(kind) ? t("Description") : t("Reason"), step.refund_reason && written(step.refund_reason)],
    ])}</li>`;
}

/** @param {Story} story */
function follow_up_cards(story) {
  const title_of = (/** @type {Refund} */ { kind }) => (kind === "CAPTURE" ? t("Capture") : is_sharing(kind) ? t("Profit sharing") : t("Refunds"));
  return [...new Set(story.refunds.map(title_of))].map(title =>
    card(title, items(story.refunds.filter(step => title_of(step) === title).map(step => follow_up_item(story, step)))));
}

/** @param {Story} story @param {Event} event @param {() => void} after */
const event_item = ({ mch_id: mch, out_trade_no }, { event_id, out_refund_no: id, delivery, sentence, next_retry_ms, attempts = [] }, after) => html`<li><div class="heading">
  <span class="number">${by_code(id ? "event.refund" : "event.payment", { id }) || sentence}</span>
  <div class="actions">${state(delivery)}${event_id && ["given_up", "waiting"].includes(delivery) ? retry_button({ event_id }, after)
    : resend_button({ mch, out_trade_no, out_refund_no: id, allow_new_id: !event_id }, after)}</div></div>
  ${facts([[t("Next retry"), next_retry_ms && time(next_retry_ms)]])}${delivery_table(attempts)}</li>`;

/** Which sentence describes the payment's state. @param {Story} story */
function state_code({ state, authorised, executes_by_ms, cancelled, lacks_acceptance, method, reason, attempts }) {
  if (state === "PROCESSING" && executes_by_ms) return cancelled ? "cancelled" : lacks_acceptance ? "unaccepted" : "delayed";
  // A card payment that was reversed has the reason of one that was never sent.
  if (state === "FAILED" && method === "CARD" && reason === "NOT_SENT" && attempts.at(-1)?.sentence.includes("reversed")) return "reversed";
  return authorised ? "AUTHORISED" : state;
}

/** The site's sentences about the payment, which `Narrator::payment` writes in English. @param {Story} story */
function summary(story) {
  const { state, reason, amount, moved, payer_amount = moved, refunded, reserved, currency, attempts, refunds, waits } = story;
  const part = (/** @type {string} */ code, minor = amount, outcome = word(reason, REASONS)) => by_code(`payment.${code}`,
    { amount: money(minor, currency), channel: attempts.at(-1)?.channel_name, outcome, reason: outcome && by_code("record.reason", { reason: outcome }) });
  const steps = (/** @type {string} */ kind) => refunds.filter(it => it.kind === kind), is_paid = state === "PAID";
  const step = (/** @type {Refund} */ it) => part(it.kind, it.amount, record_state(it)[0]);
  const first = part(state_code(story), is_paid ? payer_amount : amount);
  if (!first) return story.sentence;
  const paid = [payer_amount !== moved && part("discount", moved), steps("CAPTURE").length ? part("authorisation") : moved !== amount && part("requested"), part(reason)];
  const is_void = ["FAILED", "CLOSED"].includes(state) && steps("ORPHAN").every(it => it.state === "SUCCESS");
  return [first, ...(is_paid ? paid : waits.filter(it => !it.kind && state === "PROCESSING").map(it => by_code(`doubt.${it.cause}`))),
    ...steps("CAPTURE").filter(it => it.state !== "SUCCESS").map(step), refunded && part("refunded", refunded), reserved && part("reserved", reserved),
    ...steps("ORPHAN").map(step), is_void && part("void")].filter(Boolean).join("");
}

/** Why something is open although no operator must decide. The summary already explains the other waits. @param {Story} story */
const delays = ({ waits, lacks_acceptance, authorised }) => waits
  .filter(it => it.state !== "MANUAL" && (it.kind || !(lacks_acceptance || authorised || it.cause === "WAIT_PAYER")))
  .map(it => notice("wait", html`<span>${it.kind ? html`<b>${t("{kind} of {amount}", { kind: word(it.kind, FOLLOW_UPS), amount: money(it.amount, it.currency) })}</b>` : nothing}
    ${why_waiting(it)}</span>`));

/** @param {Story} story @param {import("./pending.js").Pending} pending @param {() => void} after */
function told(story, pending, after) {
  const { mch_id: mch, out_trade_no, finished_at_ms, events } = story, code = story.authorised ? "AUTHORISED" : story.state;
  const silent = silent_sites(story.silent, t("The newest records may be missing."));
  if (story.shut_until_ms) return html`${heading(out_trade_no)}<p class="lead">${by_code("payment.shut") || story.sentence}</p>${silent}`;
  return html`${heading(html`${money(story.moved || story.amount, story.currency)} ${state_of({ ...story, state: code })}`, html`${finished_at_ms ? receipt_link(story, finished_at_ms) : nothing}
      ${action_buttons(story, after)}
      ${may_support() && refundable(story) > 0 && !pending.own ? html`<button @click=${() => start_refund(story, pending, after)}>${t("Refund")}</button>` : nothing}
      ${may_change() && refundable(story) > 0 ? html`<button @click=${() => record_returned(story, after)}>${t("Record an external refund")}</button>` : nothing}`)}
    <p class="lead">${summary(story)}</p>${silent}
    ${pending_notices(story, pending, after)}${delays(story)}
    ${story.waits.filter(wait => wait.state === "MANUAL").map(wait => notice("wait",
      html`<span>${t("Two operators must decide.")} ${why_waiting(wait)} <b>${payout_warning(wait)}</b></span>
        <a href=${address("decide", { mch, out_trade_no })}>${t("Go to the decision")}</a>`))}
    <div class="split"><div class="stack">${card(t("Details"), details(story))}${texts(story)}</div>
      <div class="stack">${card(t("Attempts at providers"), items(story.attempts.map(attempt => attempt_item(story, attempt))))}${follow_up_cards(story)}
        ${card(t("Events to the merchant"), events.length ? items(events.map(event => event_item(story, event, after)))
          : html`<p class="soft">${finished_at_ms ? t("None. The merchant learns the outcome from the response, or by a query.") : t("None yet.")}</p>`,
          events.some(({ delivery }) => delivery !== "delivered") ? html`<a href=${address("merchant", { mch })}>${t("Check the webhook")}</a>` : nothing)}
        ${card(t("Timeline"), timeline(story))}</div></div>`;
}

/** @param {Visit} visit @returns {Page} */
export function open({ query: { mch = "", out_trade_no = "" }, signal }) {
  const pending = pending_refunds(mch, out_trade_no);
  const load = () => get("/v1/story", { mch, out_trade_no }, signal).then(story => (pending.forget(story.refunds ?? []), story));
  /** @type {Watched<Story>} */
  const watched = watch(signal, load, story => (goes_on(story) ? 2000 : 0));
  const understood = led_to.address === payment_address({ mch_id: mch, out_trade_no }) && led_to.understood;
  const missing = () => html`${heading(t("Payment"))}<div class="card">${empty(t("Merchant {mch} has no payment {out_trade_no}", { mch: merchant_label(mch), out_trade_no }),
    html`<a href=${address("search", { q: out_trade_no })}>${t("Search among all merchants")}</a>`)}</div>`;
  const view = () => html`${understood ? notice("info", understood) : nothing}
    ${watched.failure?.code === "not_found" ? missing() : loaded(watched, story => told(story, pending, watched.reload))}`;
  return { title: t("Payment {out_trade_no}", { out_trade_no }), view };
}
