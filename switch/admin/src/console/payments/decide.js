// What waits for two operators, and their decision.

import { html, nothing } from "./lit-html.js";
import { proposal_cards, watch_proposals } from "./accounts.js";
import { address } from "./address.js";
import { Failure, get, may_change, post, propose, session, watch } from "./api.js";
import { ask } from "./dialog.js";
import { payout_warning, what_was_asked, what_was_said, why_waiting } from "./evidence.js";
import { duration, minute, money, parse_amount, sentence } from "./format.js";
import { by_code, rich, t } from "./language.js";
import { merchant_label } from "./names.js";
import { badge, card, copyable, empty, facts, field, heading, loaded, merchant_link, notice, order_link, silent_sites, succeeded, table, translated, written } from "./parts.js";
import { FOLLOW_UPS, KINDS, follow_up_id, word } from "./words.js";

/**
 * @typedef {{ operator: string, word: string, note: string, until_ms: number, disputed_by?: string[] }} Proposed
 * @typedef {{ mch_id: string, out_trade_no: string, out_refund_no?: string, kind?: string, reason?: string, state: string, amount: number, currency: string,
 *   age_s: number, channel_name: string, why: string, said?: { statement: string, moved?: number, channel_ref: string }, proposed?: Proposed,
 *   number?: string, account?: string, asked?: string, answered?: string, cause?: string, channel_down?: boolean, authorisation?: boolean,
 *   card?: { stan: string, rrn: string, transmission_time: string } }} InDoubt
 * @typedef {{ items: InDoubt[], more: boolean, silent: { site: number }[] }} List
 */

const LISTED_MAX = 1000, SHOWN_MAX = 50, NOTE_MAX = 32;
/** Shorter doubt is part of everyday payments, and would only flicker through the list. */
const USUAL_S = 60;

/** The site's word, its text, and what it means. @param {InDoubt} item @returns {[string, string, string][]} */
const choices = ({ out_refund_no }) => (out_refund_no ? [
  ["--moved", t("It succeeded"), t("The provider shows this refund, capture or share as done.")],
  ["--not-moved", t("It failed"), t("The provider does not show it, or shows it as failed.")],
] : [
  ["--moved", t("The money moved"), t("The provider shows the charge, and the merchant keeps it.")],
  ["--give-back", t("The money moved, and is to be reversed"), t("The provider shows the charge, and the payer gets it back.")],
  ["--not-moved", t("No money moved"), t("The provider shows no such charge, or a failed one.")],
]);

/** A proposal's choice and note. The site tells them only to those who have made their own. @param {InDoubt} item @param {Proposed} proposed */
function choice_text(item, { word, note }) {
  const [chosen, , amount] = word.split(" ");
  const text = choices(item).find(([value]) => value === chosen)?.[1] ?? word;
  return rich("“{text}”{amount}, with the note “{note}”", { text, amount: amount ? ` (${money(Number(amount), item.currency)})` : "", note: written(note) });
}

/** Where the decision stands. @param {InDoubt} item */
function progress(item) {
  const { proposed } = item;
  if (!proposed) return nothing;
  const { operator, disputed_by = [] } = proposed, until = minute(proposed.until_ms), is_own = operator === session()?.name;
  if (disputed_by.length && proposed.word) {
    return notice("bad", html`<span>${rich("{who} chose {choice}. {others} chose otherwise, so nothing is decided. Talk to each other, then decide again.", { who: is_own ? t("You") : operator, choice: choice_text(item, proposed), others: disputed_by.join(t(" and ")) })}</span>`);
  }
  if (is_own) return notice("info", html`<span>${rich("You chose {choice}. Another operator must choose the same by {until}.", { choice: choice_text(item, proposed), until })}</span>`);
  return notice("wait", t("{operator} has chosen. A second operator must choose the same by {until}, and sees that choice only after making their own.", { operator, until }));
}

/** @param {InDoubt} item @param {Query} values */
const request = ({ mch_id, out_trade_no, out_refund_no, currency }, { choice, amount, note }) => ({
  mch: mch_id, out_trade_no, out_refund_no, note,
  success: choice !== "--not-moved",
  give_back: choice === "--give-back",
  amount: amount ? parse_amount(amount, currency) : undefined,
});

/** An acquirer knows only the ISO 8583 values. @param {InDoubt} item */
const lookup_id = ({ number = "", card }) => (card ? html`STAN ${copyable(card.stan)} RRN ${copyable(card.rrn)} ${card.transmission_time} UTC` : copyable(number));

/** An amount that is neither the provider's nor the order's may be a slip, and could then be refunded. @param {InDoubt} item @param {Query} values */
function odd_amount({ amount: ordered, said, currency, channel_name: channel }, { amount: typed = "", confirmed }) {
  let minor;
  try {
    minor = parse_amount(typed, currency);
  } catch {
    // The field is empty, or the review names the mistake.
    return nothing;
  }
  if (minor === ordered || minor === said?.moved) return nothing;
  const amount = money(minor, currency), reported = said?.moved ? money(said.moved, currency) : t("None");
  // The tick holds for one amount only.
  return html`${facts([[t("Order amount"), money(ordered, currency)], [t("Reported by the provider"), reported], [t("Your amount"), html`<b class="bad">${amount}</b>`]])}
    <label class="choice"><input type="checkbox" name="confirmed" value=${minor} .checked=${confirmed === `${minor}`} required>
      <span>${t("I have checked that {channel} shows {amount}", { channel, amount })}</span></label>`;
}

/** @param {InDoubt} item @param {Query} values */
const form = (item, { choice, ...values }) => html`<p>${what_was_asked(item)} ${what_was_said(item)}</p>
  ${item.number ? html`<p>${rich("Our ID at the provider: {id}", { id: lookup_id(item) })}</p>` : nothing}
  <fieldset><legend>${t("What does {channel} show? Look it up there, and never guess.", { channel: item.channel_name })}</legend>
    ${choices(item).map(([value, text, meaning]) => html`<label class="choice"><input type="radio" name="choice" value=${value} required>
      <span>${text}<small class="aside">${meaning}</small></span></label>`)}</fieldset>
  ${choice && choice !== "--not-moved" && !item.out_refund_no
    ? [field(t("Amount in {currency}, only if the provider does not show {amount}", { currency: item.currency, amount: money(item.said?.moved ?? item.amount, item.currency) }), "amount", { mode: "decimal" }),
      odd_amount(item, values)] : nothing}
  ${field(t("Your evidence, such as a ticket number"), "note", { required: true, max: NOTE_MAX })}`;

/** @param {InDoubt} item @param {() => void} after */
function decide(item, after) {
  let effect = "";
  ask({
    title: item.out_refund_no ? t("Decide {id} of payment {order} of {mch}", { id: item.out_refund_no, order: item.out_trade_no, mch: merchant_label(item.mch_id) })
      : t("Decide payment {order} of {mch}", { order: item.out_trade_no, mch: merchant_label(item.mch_id) }),
    body: values => form(item, values),
    preview: async values => {
      /** @type {{ done: string, codes: string[], moved: number }} */
      const { done, codes, moved } = await post("/v1/decide/check", request(item, values));
      effect = codes.map(code => by_code(`decision.${code}`, { amount: money(moved, item.currency), kind: kind_of(item) })).join("");
      return translated(by_code("decision.preview", { effect }), `Once two operators have chosen this, ${done}. This cannot be undone.`);
    },
    action: t("Send my decision"),
    run: async values => {
      try {
        const { done, pending } = await propose("/v1/decide", request(item, values));
        return pending ? ["info", translated(by_code("decision.proposed", { effect }), `Nothing is decided yet. ${sentence(done)}`)] : succeeded(done, effect);
      } catch (error) {
        if (Failure.of(error).code !== "contradicted") throw error;
        return ["bad", t("The other operator chose otherwise, so nothing is decided. The list now shows their choice.")];
      }
    },
    after,
  });
}

/** @param {InDoubt} item */
const kind_of = ({ out_refund_no, kind = "MERCHANT" }) => (out_refund_no ? word(kind, FOLLOW_UPS) : KINDS.payment);

/** @param {InDoubt} item @param {(() => void) | false} after `false`: this session cannot decide. */
function item_card(item, after) {
  const is_own = item.proposed?.operator === session()?.name, warning = payout_warning(item);
  return card(t("{kind} of {amount}", { kind: kind_of(item), amount: money(item.amount, item.currency) }), html`<div class="long">${facts([
    [t("Order ID"), order_link(item)],
    [t("Merchant"), merchant_link(item.mch_id)],
    [follow_up_id(item.kind), item.out_refund_no],
    [t("Why it needs a decision"), why_waiting(item)],
    [t("Request"), what_was_asked(item)],
    [t("Provider's response"), what_was_said(item)],
    [t("Look up at {channel}", { channel: item.channel_name }), item.number && lookup_id(item)],
    [t("Provider's transaction ID"), item.said?.channel_ref && copyable(item.said.channel_ref)],
    [t("Account"), item.account],
  ])}</div>${warning ? notice("wait", warning) : nothing}${progress(item)}`, html`${badge(t("Waiting for {time}", { time: duration(item.age_s) }), "wait")}
    ${after ? html`<button class=${is_own ? "" : "main"} @click=${() => decide(item, after)}>${is_own ? t("Change my choice") : t("Decide")}</button>` : nothing}`);
}

/** @param {InDoubt[]} items */
const still_asked = items => card(t("Open for more than a minute"), html`<p class="soft">${t("These need no decision yet. payswitch keeps querying the provider, and most resolve automatically.")}</p>
  ${table([
    { name: t("Amount"), cell: item => money(item.amount, item.currency), kind: "n" },
    { name: t("Order ID"), cell: item => html`${order_link(item)}<small class="aside less">${merchant_label(item.mch_id)}, ${duration(item.age_s)}</small>` },
    { name: t("Merchant"), cell: item => merchant_link(item.mch_id), kind: "more" },
    { name: t("Channel"), cell: item => item.channel_name, kind: "more" },
    { name: t("Why"), cell: item => html`${item.out_refund_no ? `${kind_of(item)}: ` : nothing}${why_waiting(item)}` },
    { name: t("For"), cell: item => duration(item.age_s), kind: "n more" },
  ], items.slice(0, SHOWN_MAX))}`);

/** @param {Visit} visit @returns {Page} */
export function open({ query: { mch, out_trade_no }, signal }) {
  /** @type {Watched<List>} */
  const list = watch(signal, () => get("/v1/cluster/in-doubt", { limit: LISTED_MAX }, signal), () => 2000);
  const proposals = out_trade_no ? undefined : watch_proposals(signal, 3000);
  const listed = (/** @type {List} */ { items, more, silent }) => {
    const wanted = items.filter(item => !out_trade_no || (item.mch_id === mch && item.out_trade_no === out_trade_no));
    const waiting = wanted.filter(({ state }) => state === "MANUAL");
    const others = wanted.filter(({ state, age_s }) => state !== "MANUAL" && age_s >= USUAL_S);
    return html`${silent_sites(silent, t("The list may be outdated, and may omit other operators' choices."))}
      ${waiting.length ? waiting.slice(0, SHOWN_MAX).map(item => item_card(item, may_change() && list.reload))
        : proposals?.value?.items.length || proposals?.value?.keys.length ? nothing : html`<div class="card">${empty(out_trade_no ? t("Payment {out_trade_no} is not in this list", { out_trade_no }) : t("Nothing needs a decision"),
          t("Payments appear here if their provider gives no result or a conflicting one. So do proposed accounts."))}</div>`}
      ${others.length ? still_asked(others) : nothing}
      ${more || Math.max(waiting.length, others.length) > SHOWN_MAX ? html`<p class="soft">${rich("These are the oldest. {list} lists more, and {batch} takes many at once.", { list: copyable("payswitch admin in-doubt"), batch: html`<code>decide --file</code>` })}</p>` : nothing}`;
  };
  const view = () => html`${heading(t("To decide"), out_trade_no ? html`<a href=${address("decide")}>${t("Show all")}</a>` : nothing)}
    <p class="lead">${t("Two operators check each item independently. It takes effect when both agree.")}</p>
    ${proposals ? proposal_cards(proposals) : nothing}${loaded(list, listed)}`;
  return { title: t("To decide"), view };
}
