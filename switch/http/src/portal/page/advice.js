// Why a payment or refund is open or has failed, and what to do.

import { html } from "./lit-html.js";
import { get, payment_path } from "./api.js";
import { t } from "./language.js";
import { cash } from "./parts.js";
import { moment } from "./time.js";
import { notice } from "./widgets.js";
import { KINDS, word } from "./words.js";

/** @typedef {{ line: Line, cause?: string, executes_by?: number }} Advice */

/** Each takes a request. Further records get the advice for their state. */
const ASKED_MAX = 4;

/** By the leader's cause. @type {Record<string, string>} */
const CAUSES = {
  TOP_UP: t("Your balance at the wallet is too low. Top it up, and the refund continues by itself. Do not refund in another way."),
  UNFREEZE: t("Your free balance at the wallet is too low. Top it up or finish this payment's profit sharing, and the refund continues by itself. Do not refund in another way."),
  AWAIT_SALES: t("Today's sales are too small for it, and a top-up does not help. It continues by itself once new sales cover it. Do not refund in another way."),
  TOP_UP_AND_REPEAT: t("It failed, because your balance at the wallet was too low. Top it up, and refund again."),
  AUTHORISED: t("The amount is reserved, and is charged only when your system captures it."),
  OFFER_ENDED: t("The customer's code or link has expired. Close this order in your system before you start another."),
  NO_ACCEPTANCE: t("The wallet has not confirmed that it accepted this renewal."),
  AUTHENTICATE: t("The bank requires the customer to authenticate. Start a new order with authentication."),
  DO_NOT_RETRY: t("The bank forbids another try with this card. Ask the customer for another."),
};

/** @param {Line} line */
function by_state({ kind, state }) {
  if (state === "MANUAL") return t("The platform is checking it with the wallet. Do not repeat it in another way.");
  if (state === "FAILED") return kind === "refund" ? t("It failed, and returned no money. Refund again, or contact the platform.") : "";
  if (state === "WAIT_PAYER") return t("The customer has not paid yet.");
  return kind === "payment" ? t("This payment has no outcome yet. Refresh in a moment, and do not ask the customer to pay again.")
    : t("The wallet has not completed it yet, which can take days. Do not repeat it in another way.");
}

/**
 * The advice for each open record, and for a failure that nothing has followed.
 * @param {Line[]} lines The open ones, then the others, newest first. @param {AbortSignal} signal @returns {Promise<Advice[]>}
 */
export function load_advice(lines, signal) {
  const troubled = lines.filter((it, at) => !it.at || (at === 0 && it.state === "FAILED"));
  return Promise.all(troubled.map(async (line, at) => {
    const { kind, out_trade_no, out_refund_no } = line;
    if (at >= ASKED_MAX || !(kind === "payment" || (kind === "refund" && out_refund_no))) return { line };
    const path = `${payment_path(out_trade_no)}${out_refund_no ? `/refunds/${encodeURIComponent(out_refund_no)}` : ""}/advice`;
    // The books remain readable without a leader.
    return { line, ...await get(path, {}, signal).catch(() => ({})) };
  }));
}

/** @param {Advice} advice */
export function advice_notice({ line, cause, executes_by }) {
  const delay = executes_by && t("The wallet may charge this renewal until {time}. Do not charge the customer again before it has an outcome.", { time: moment(executes_by) });
  const text = [CAUSES[cause ?? ""], delay].filter(Boolean).join(" ") || by_state(line);
  const subject = line.kind === "payment" ? "" : html`<b>${word(line.kind, KINDS)} ${cash(line.amount, line.currency)}</b><br>`;
  return text && notice(line.at ? "bad" : "wait", html`<span>${subject}${text}</span>`);
}
