// The parts of a form that prices something.

import { html, nothing } from "./lit-html.js";
import { money, parse_amount } from "./format.js";
import { t } from "./language.js";
import { aside, field } from "./widgets.js";

/** @typedef {{ routed: string[], last_sale: string }} Currencies Those in which a merchant can be paid, and that of its last sale. */

/** The only currency, or else that of the last sale: nothing says what an account abroad settles in. @param {Currencies} currencies */
export const proposed_of = ({ routed, last_sale }) => (routed.length === 1 ? routed[0] : !routed.length || routed.includes(last_sale) ? last_sale : "");

/** @param {Currencies} currencies */
export function currency_field(currencies) {
  const { routed } = currencies, proposed = proposed_of(currencies);
  // The site then says what the merchant lacks.
  if (!routed.length) return field(t("Currency"), "currency", { value: proposed, required: true, max: 3 });
  return html`<label>${t("Currency")}<select name="currency" required>${proposed ? nothing : html`<option value="">${t("Choose…")}</option>`}
    ${routed.map(code => html`<option value=${code} ?selected=${code === proposed}>${code}</option>`)}</select></label>`;
}

/** Shows how an amount is understood, in a form without a review. Submitting it shows any error. */
export function understood(typed = "", code = "") {
  try {
    const currency = code.toUpperCase();
    return aside(t("Understood as {amount}", { amount: money(parse_amount(typed, currency), currency) }));
  } catch {
    return nothing;
  }
}
