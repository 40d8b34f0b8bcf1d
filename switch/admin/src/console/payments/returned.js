// External refunds: two operators record them, and merchants opt in to their events.

import { html } from "./lit-html.js";
import { Failure, post } from "./api.js";
import { ask } from "./dialog.js";
import { money, parse_amount } from "./format.js";
import { by_code, t } from "./language.js";
import { merchant_label } from "./names.js";
import { approval, card, change_button, facts, field, posted, select } from "./parts.js";
import { refundable } from "./refund.js";
import { ORIGINS } from "./words.js";

/** @type {[string, string][]} */
const CHOICES = [["PROVIDER", ORIGINS.PROVIDER], ["CHARGEBACK", ORIGINS.CHARGEBACK]];

/** @param {Story} story @param {string} origin */
const recorded = ({ refunds }, origin) => refunds.filter(it => it.origin === origin).reduce((sum, { amount }) => sum + amount, 0);

/** @param {Story} story @param {Query} values */
function checked_total(story, values) {
  const { currency, moved } = story, total = parse_amount(values.total, currency, "total"), before = recorded(story, values.origin);
  if (total && total > before && total <= moved) return total;
  throw new Failure("input", t("Enter more than {least}, and at most {most}", { least: money(before, currency), most: money(moved, currency) })).at("total");
}

/** The amount that will be recorded, and a warning about the rest. @param {Story} story @param {Query} values */
function effect(story, values) {
  const increase = checked_total(story, values) - recorded(story, values.origin), amount = Math.min(increase, refundable(story));
  const excess = increase > amount ? t("Another {amount} exceeds the payment and is not recorded.", { amount: money(increase - amount, story.currency) }) : "";
  return { amount: money(amount, story.currency), excess };
}

/** @param {Story} story @param {() => void} after */
export function record_returned(story, after) {
  const { mch_id: mch, out_trade_no, currency } = story;
  ask({
    title: t("Record an external refund"),
    body: ({ origin = "PROVIDER" }) => html`<p>${t("Use this if the payer has already been refunded. Nothing is sent to the provider. Record a chargeback only when it is final.")}</p>
      ${select(t("Origin"), "origin", CHOICES)}${facts([[t("Already recorded"), money(recorded(story, origin), currency)]])}
      ${field(t("Total of this origin in {currency}, including what is recorded", { currency }), "total", { required: true, mode: "decimal" })}
      ${field(t("Note"), "note", { required: true, max: 32 })}`,
    preview: async values => {
      const { amount, excess } = effect(story, values);
      return `${t("{amount} is recorded as refunded once two operators have entered the same details. This cannot be undone.", { amount })} ${excess}`;
    },
    action: t("Record it"),
    is_grave: true,
    run: async values => approval(await post("/v1/returned", { mch, out_trade_no, origin: values.origin, total: checked_total(story, values), note: values.note }),
      by_code("done.returned", { ...effect(story, values), mch: merchant_label(mch), order: out_trade_no, origin: ORIGINS[values.origin] })),
    after,
  });
}

/** @param {boolean} is_on */
const events_text = is_on => (is_on ? t("Refunds at the provider and chargebacks send refund.success, with a refund ID that the merchant has never seen.")
  : t("Refunds at the provider and chargebacks send no event."));

/** @param {Merchant} merchant @param {() => void} after */
export function external_events_card({ id: mch, external_refund_events: is_on = false }, after) {
  const title = t("External refund events"), action = is_on ? t("Stop sending") : t("Start sending");
  const run = () => posted("/v1/merchant/events", { mch, external_refunds: !is_on }, events_text(!is_on));
  return card(title, html`<p>${events_text(is_on)}</p>`, change_button(action, () => ask({ title, preview: async () => events_text(!is_on), action, run, after })));
}
