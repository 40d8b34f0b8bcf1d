// What operators do to a payment on its merchant's behalf.

import { html, nothing } from "./lit-html.js";
import { agreement_buttons } from "./agreements.js";
import { Failure, post } from "./api.js";
import { ask } from "./dialog.js";
import { decimal, money, parse_amount } from "./format.js";
import { t } from "./language.js";
import { close_link } from "./links.js";
import { merchant_label } from "./names.js";
import { change_button, facts, field } from "./parts.js";

/** @param {Story} story */
const subject = ({ mch_id, out_trade_no, amount, currency }) =>
  facts([[t("Merchant"), merchant_label(mch_id)], [t("Order ID"), out_trade_no], [t("Order amount"), money(amount, currency)]]);

/** @param {string} action @param {Story} story @returns {Promise<Outcome>} */
async function send(action, story, fields = {}) {
  await post(`/v1/payment/${action}`, { mch: story.mch_id, out_trade_no: story.out_trade_no, ...fields });
  return ["info", t("The request is accepted. The payment's page shows its outcome."), subject(story)];
}

/** @param {Story} story @param {() => void} after */
const close = (story, after) => ask({
  title: story.authorised ? t("Void this authorisation?") : t("Close this payment?"),
  body: () => html`${subject(story)}<p>${story.authorised ? t("The reserved amount is released to the payer, and can no longer be captured.")
    : t("If the payer has just paid, that charge is reversed.")} ${t("This cannot be undone.")}</p>`,
  action: story.authorised ? t("Void") : t("Close the payment"),
  is_grave: true,
  run: () => send("close", story),
  after,
});

/** @param {Story} story @param {() => void} after */
function capture(story, after) {
  const { currency } = story, authorised = money(story.amount, currency);
  const checked = (/** @type {string} */ typed) => {
    const amount = parse_amount(typed, currency);
    if (!amount || amount > story.amount) throw new Failure("input", t("Enter more than 0, and at most {amount}", { amount: authorised })).at("amount");
    return amount;
  };
  ask({
    title: t("Capture this authorisation"),
    body: () => html`${subject(story)}
      ${field(t("Amount in {currency}", { currency }), "amount", { value: decimal(story.amount, currency), required: true, mode: "decimal" })}`,
    preview: async ({ amount }) => t("The payer will be charged {amount} of the {authorised} authorised. There can be no second capture.",
      { amount: money(checked(amount), currency), authorised }),
    action: t("Confirm the capture"),
    is_grave: true,
    run: ({ amount }) => send("capture", story, { amount: checked(amount), currency }),
    after,
  });
}

/** @param {Story} story @param {() => void} after */
const finish = (story, after) => ask({
  title: t("Finish profit sharing?"),
  body: () => html`${subject(story)}<p>${t("The frozen rest is released to the merchant, and can no longer be shared.")} ${t("This cannot be undone.")}</p>`,
  action: t("Finish sharing"),
  is_grave: true,
  run: () => send("finish", story),
  after,
});

/** The actions that the payment's state allows. @param {Story} story @param {() => void} after */
export function action_buttons(story, after) {
  const { state, authorised, sharing, refunds, finished_at_ms } = story;
  const has = (/** @type {string} */ kind) => refunds.some(it => it.kind === kind && it.state !== "FAILED");
  const link = state !== "PAID" && story.link_id;
  return html`${authorised ? change_button(t("Capture"), () => capture(story, after)) : nothing}
    ${finished_at_ms || state === "MANUAL" || has("CAPTURE") ? nothing : change_button(authorised ? t("Void") : t("Close the payment"), () => close(story, after))}
    ${link ? change_button(t("Close the link"), () => close_link(story.mch_id, link, after)) : nothing}
    ${sharing && state === "PAID" && !has("FINISH") ? change_button(t("Finish sharing"), () => finish(story, after)) : nothing}
    ${agreement_buttons(story)}`;
}
