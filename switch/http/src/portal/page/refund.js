// Refunds one payment, at most once for each dialog.

import { html, nothing } from "./lit-html.js";
import { Failure, get, new_id, payment_path, post } from "./api.js";
import { ask } from "./dialog.js";
import { decimal, parse_amount } from "./format.js";
import { t } from "./language.js";
import { Task, cash, explained, unit } from "./parts.js";
import { Pending } from "./pending.js";
import { kept, merchant, refund_limit } from "./session.js";
import { facts, field, notice } from "./widgets.js";

/**
 * @import { RefundRequest } from "./pending.js"
 * @typedef {{ currency: string, paid: number, seen_refunded: number, refundable: number, sends_events: boolean }} Refundable
 */

const REASON_BYTES_MAX = 80;

/** @param {string} currency */
const over_limit = currency =>
  t("You may refund at most {amount} of a payment, including earlier refunds. Ask your manager.", { amount: cash(refund_limit(currency), currency) });

/** @param {Refundable} refundable @param {Query} values */
function checked_amount({ currency, seen_refunded, refundable }, values) {
  const amount = parse_amount(values.amount, currency);
  if (!amount || amount > refundable) throw new Failure("input", t("Enter more than 0, and at most {amount}.", { amount: cash(refundable, currency) })).at("amount");
  if (seen_refunded + amount > refund_limit(currency)) throw new Failure("input", over_limit(currency)).at("amount");
  if (new TextEncoder().encode(values.reason).length > REASON_BYTES_MAX) throw new Failure("input", t("The reason has at most 80 letters, or 26 Chinese characters.")).at("reason");
  return amount;
}

/** @param {{ state: string, amount: number, currency: string }} refund @returns {Outcome} */
function accepted({ state, amount, currency }) {
  if (state === "SUCCESS") return ["good", t("{amount} has been refunded.", { amount: cash(amount, currency) })];
  if (state === "FAILED") return ["bad", t("The refund failed, and no money was returned. The payment's details show why.")];
  return ["info", t("The refund of {amount} is requested, but not complete yet. The payment's details show its progress.", { amount: cash(amount, currency) })];
}

/** @param {Failure} failure @param {string} currency @returns {Outcome} */
function rejected(failure, currency) {
  if (failure.problem.field === "out_refund_no") return ["wait", t("An earlier try was already made, with another amount. Review the payment's refunds.")];
  if (failure.problem.field === "seen_refunded") return ["bad", t("Not refunded, because this payment's refunds have just changed. Review them first.")];
  return ["bad", `${t("Not refunded.")} ${failure.status === 403 && failure.problem.field === "amount" ? over_limit(currency) : explained(failure)}`];
}

export class Refunder {
  task = new Task();
  /** The last refund that was accepted, which the books may not have yet. */
  accepted_id = "";
  /** The outcome of a repeated request. @type {Outcome | undefined} */
  outcome;

  /** @param {string} out_trade_no @param {AbortSignal} signal @param {() => void} reload Loads the payment's records. */
  constructor(out_trade_no, signal, reload) {
    this.path = payment_path(out_trade_no);
    this.pending = new Pending(merchant.mch_id, out_trade_no, kept.session?.user ?? "");
    this.signal = signal;
    this.reload = reload;
  }

  /** Throws if the outcome is still unknown. @param {RefundRequest} request @param {string} currency @returns {Promise<Outcome>} */
  async send(request, currency) {
    const result = await this.pending.send(request, () => post(`${this.path}/refunds`, request));
    if (result instanceof Failure) return rejected(result, currency);
    this.accepted_id = request.out_refund_no;
    return accepted(result);
  }

  /** Fixes the refund's ID and the sum refunded so far, and opens the dialog. @param {Line} payment */
  async start({ out_trade_no }) {
    this.outcome = undefined;
    /** @type {Refundable} */
    const known = await get(`${this.path}/refundable`, {}, this.signal), { currency, paid, seen_refunded, refundable } = known;
    const most = Math.min(refundable, refund_limit(currency) - seen_refunded), out_refund_no = new_id();
    if (most <= 0) {
      this.reload();
      throw new Failure("input", refundable > 0 ? over_limit(currency) : t("Nothing is left to refund."));
    }
    ask({
      title: t("Refund this payment"),
      body: () => html`${facts([[t("Order ID"), out_trade_no], [t("Amount paid"), cash(paid, currency)], [t("Earlier refunds"), seen_refunded && cash(seen_refunded, currency)]])}
        ${known.sends_events ? nothing : notice("wait", t("Your till or order system will not hear of this refund. Record it there yourself, and do not refund it there again."))}
        ${field(t("Amount in {unit}, at most {amount}", { unit: unit(currency), amount: decimal(most, currency) }), "amount",
          { value: most === refundable ? decimal(most, currency) : "", required: true, mode: "decimal" })}
        ${field(t("Reason, which the customer may see (optional)"), "reason")}`,
      preview: async values => t("{amount} will be returned to the customer. This cannot be undone.", { amount: cash(checked_amount(known, values), currency) }),
      action: t("Confirm the refund"),
      is_grave: true,
      run: values => this.send({ out_refund_no, seen_refunded, amount: checked_amount(known, values), reason: values.reason || undefined }, currency)
        .catch(() => ["wait", t("The outcome is unknown: the refund may have been made. Do not refund in another way. Close this, and check again.")]),
      after: this.reload,
    }).addEventListener("close", this.reload);
  }

  /** @param {Line} payment @param {number} taken What is refunded or being refunded. */
  button(payment, taken) {
    const is_offered = refund_limit(payment.currency) > 0 && taken < payment.moved && !this.pending.own;
    return is_offered ? this.task.button(t("Refund"), () => this.start(payment), "main") : nothing;
  }

  /** @param {Line} payment @param {{ out_refund_no?: string | null }[]} others */
  notices({ currency }, others) {
    // "Requested" is outdated once the refund is listed with its own state.
    if (this.outcome?.[0] === "info" && others.some(it => it.out_refund_no === this.accepted_id)) this.outcome = undefined;
    const repeat = async (/** @type {RefundRequest} */ request) => {
      this.outcome = await this.send(request, currency);
      this.reload();
    };
    const button = (/** @type {RefundRequest} */ request) => (refund_limit(currency) ? this.task.button(t("Send again"), () => repeat(request), "main") : nothing);
    return html`${this.pending.notices(minor => cash(minor, currency), button, this.reload)}${this.task.notice()}
      ${this.outcome ? notice(this.outcome[0], this.outcome[1]) : nothing}`;
  }
}
