// A refund by a member of staff.

import { html, nothing } from "./lit-html.js";
import { Failure, may_change, may_support, post, session } from "./api.js";
import { random_id } from "./browser.js";
import { ask } from "./dialog.js";
import { decimal, money, parse_amount } from "./format.js";
import { t } from "./language.js";
import { merchant_label } from "./names.js";
import { facts, field, notice } from "./parts.js";
import { Pending } from "./pending.js";

/** @import { RefundRequest } from "./pending.js" */

const REASON_BYTES_MAX = 80;

/** What is left to refund, in minor units. @param {Story} story */
export const refundable = ({ state, moved, refunded, reserved }) => (state === "PAID" ? moved - refunded - reserved : 0);

/** Paid to receivers, in minor units. @param {Story} story */
export const shared_sum = ({ refunds }) => refunds.filter(it => it.kind === "SHARE" && it.state === "SUCCESS").reduce((sum, { amount }) => sum + amount, 0);

/** @param {Story} story */
const sharing_notice = story => (shared_sum(story) ? notice("wait",
  t("{amount} was shared. Alipay may take it back from the receivers. Otherwise the merchant pays: end the sharing first.",
    { amount: money(shared_sum(story), story.currency) })) : nothing);

/** @param {Story} story @param {Query} values */
function checked_amount(story, values) {
  const { currency, refunded, reserved } = story, amount = parse_amount(values.amount, currency), left = refundable(story);
  if (!amount || amount > left) throw new Failure("input", t("Enter more than 0, and at most {amount}", { amount: money(left, currency) })).at("amount");
  const limit = may_change() ? Infinity : session()?.refund_limits?.[currency] ?? 0;
  if (refunded + reserved + amount > limit) {
    throw new Failure("input", t("Your limit is {amount} for each payment, including earlier refunds. Ask an operator", { amount: money(limit, currency) })).at("amount");
  }
  if (new TextEncoder().encode(values.reason).length > REASON_BYTES_MAX) {
    throw new Failure("input", t("The reason has at most 80 letters, or 26 Chinese characters")).at("reason");
  }
  return amount;
}

/** @param {Story} story @param {Pending} pending @param {RefundRequest} request @returns {Promise<Outcome>} */
async function send({ mch_id: mch, out_trade_no, currency }, pending, request) {
  const result = await pending.send(request, () => post("/v1/refund", { mch, out_trade_no, currency, ...request }));
  const details = facts([[t("Merchant"), merchant_label(mch)], [t("Order ID"), out_trade_no], [t("Amount"), money(request.amount, currency)], [t("Refund ID"), request.out_refund_no]]);
  if (!(result instanceof Failure)) return ["info", t("The refund is accepted. The payment's page shows its outcome."), details];
  if (result.code !== "refunds_changed") throw result;
  return ["bad", t("This refund was not made, because the payment's refunds have changed. Close this and review them.")];
}

/** @param {number} amount @param {string} currency */
const effect = (amount, currency) => t("{amount} will be refunded to the payer. This cannot be undone.", { amount: money(amount, currency) });

/** @param {string} mch @param {string} out_trade_no */
export const pending_refunds = (mch, out_trade_no) => new Pending(mch, out_trade_no, session()?.name ?? "");

/** @param {Story} story @param {Pending} pending @param {() => void} after */
export function pending_notices(story, pending, after) {
  const resend = (/** @type {RefundRequest} */ request) => ask({
    title: t("Send again"),
    preview: async () => effect(request.amount, story.currency),
    action: t("Confirm the refund"),
    is_grave: true,
    run: () => send(story, pending, request),
    after,
  });
  const button = (/** @type {RefundRequest} */ request) => (may_support() ? html`<button class="main" @click=${() => resend(request)}>${t("Send again")}</button>` : nothing);
  return pending.notices(minor => money(minor, story.currency), button, after);
}

/**
 * The refund's ID and the sum refunded so far are fixed when the dialog opens. The site therefore
 * recognises a retry, and rejects this refund if somebody else has made one meanwhile.
 * @param {Story} story @param {Pending} pending @param {() => void} after
 */
export function start_refund(story, pending, after) {
  const { mch_id: mch, out_trade_no, currency } = story, seen_refunded = story.refunded + story.reserved;
  const out_refund_no = `staff-${random_id()}`;
  ask({
    title: t("Refund this payment"),
    body: () => html`${facts([
      [t("Merchant"), merchant_label(mch)], [t("Order ID"), out_trade_no], [t("Charged"), money(story.moved, currency)],
      [t("Earlier refunds"), seen_refunded && money(seen_refunded, currency)],
    ])}${sharing_notice(story)}${field(t("Amount in {currency}", { currency }), "amount", { value: decimal(refundable(story), currency), required: true, mode: "decimal" })}
      ${field(t("Reason, which the payer may see (optional)"), "reason")}`,
    preview: async values => effect(checked_amount(story, values), currency),
    action: t("Confirm the refund"),
    is_grave: true,
    run: values => send(story, pending, { out_refund_no, seen_refunded, amount: checked_amount(story, values), reason: values.reason }),
    after,
  });
}
