// The evidence about a payment in doubt. The site writes it in English, and its codes give the translation.

import { decimal, money, sentence } from "./format.js";
import { by_code, t } from "./language.js";
import { translated } from "./parts.js";
import { FOLLOW_UPS, word } from "./words.js";

/** @import { InDoubt } from "./decide.js" */

/** @param {InDoubt} item */
export function why_waiting({ cause, why, channel_down }) {
  const text = by_code(`doubt.${cause}`);
  // This cause comes with advice that depends on the provider.
  if (!text || cause === "NEEDS_ACTION") return translated(text, sentence(why));
  return text + (channel_down ? by_code("doubt.channel_down") : why.includes("is checking") ? by_code("doubt.checking") : "");
}

/** MANUAL does not stop the retries of a refund or share. @param {InDoubt} item */
export const payout_warning = ({ out_refund_no, kind }) => (out_refund_no && kind !== "CAPTURE" && kind !== "FINISH"
  ? t("It can still succeed. Before you pay it by hand, two operators must decide “It succeeded”.") : "");

/** @param {InDoubt} item */
export function what_was_asked({ cause, kind, authorisation, channel_name: channel, amount, currency, asked }) {
  const code = kind === "FINISH" ? "finish" : kind ? "follow_up" : authorisation ? "authorise" : "charge";
  return (cause && by_code(`asked.${code}`, { channel, amount: money(amount, currency), what: word(kind ?? "", FOLLOW_UPS) })) || asked;
}

/** @param {InDoubt} item */
export function what_was_said({ cause, kind, authorisation, said, channel_name: channel, currency, answered }) {
  const is_uncaptured = authorisation && !kind && said?.statement === "INTEGRITY";
  const code = is_uncaptured ? "uncaptured" : cause === "REVERSAL_DECLINED" ? cause : said?.statement ?? "nothing";
  const text = cause && by_code(`said.${code}`, { channel });
  // The provider may have reported another currency, which the log does not keep.
  return text ? text + (said?.moved ? by_code("said.amount", { amount: decimal(said.moved, currency) }) : "") : answered;
}
