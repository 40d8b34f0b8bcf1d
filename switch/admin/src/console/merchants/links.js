// Creates, shows and closes a merchant's payment links.

import { html } from "./lit-html.js";
import { address } from "./address.js";
import { post } from "./api.js";
import { currency_field, understood } from "./currency.js";
import { ask } from "./dialog.js";
import { count, minute, money, parse_amount } from "./format.js";
import { t } from "./language.js";
import { merchant_label } from "./names.js";
import { badge, card, change_button, copyable, facts, field, merchant_link, select, written } from "./parts.js";

/** @import { Currencies } from "./currency.js" */
/** @typedef {{ id: string, url: string, svg: string, expires_ms: number }} Link */
/**
 * @typedef {{ mch_id: string, state: string, amount: number, currency: string, subject: string, store: string, created_at_ms: number,
 *   expires_ms: number }} UnusedLink
 */

const VALID_HOURS = [1, 6, 24, 3 * 24, 7 * 24, 30 * 24, 90 * 24];

/** @param {number} hours */
const life_text = hours => (hours > 24 ? count(hours / 24, "day") : count(hours, "hour"));

/** @param {Query} values @param {Currencies} currencies */
const form = ({ amount, currency }, currencies) => html`<div class="fields">${field(t("Amount"), "amount", { required: true, mode: "decimal" })}${currency_field(currencies)}</div>${understood(amount, currency)}
  ${field(t("Subject"), "subject", { required: true, max: 32 })}
  ${field(t("Store (optional)"), "store", { max: 32 })}
  ${select(t("Valid for"), "hours", VALID_HOURS.map(hours => [`${hours}`, life_text(hours)]), "24")}`;

/** @param {Link} link @param {string} amount */
const details = ({ id, url, svg, expires_ms }, amount) => html`<img class="link-code" alt=${t("QR code of the link")} src="data:image/svg+xml,${encodeURIComponent(svg)}">
  <div class="long">${facts([[t("Amount"), amount], [t("Payable until"), minute(expires_ms)], [t("Link ID"), copyable(id)], [t("Payment link"), copyable(url)]])}</div>`;

/** @param {string} mch @param {Currencies} currencies */
const create = (mch, currencies) => ask({
  title: t("New payment link for {mch}", { mch: merchant_label(mch) }),
  body: values => form(values, currencies),
  action: t("Create"),
  run: async ({ amount: typed, currency: code, subject, store, hours }) => {
    const currency = code.toUpperCase(), amount = parse_amount(typed, currency), valid_ms = Number(hours) * 3_600_000;
    const link = await post("/v1/merchant/link/create", { mch, amount, currency, subject, store, valid_ms });
    return ["good", t("Send the link to the payer. Search for its ID to find the payment."), details(link, money(amount, currency))];
  },
});

/** @param {string} mch @param {string} [known] The link's ID. @param {() => void} [after] */
export const close_link = (mch, known, after) => ask({
  title: t("Close a payment link of {mch}", { mch: merchant_label(mch) }),
  body: () => html`${field(t("Link ID"), "link", { value: known, required: true, max: 30 })}
    <p>${t("Nobody can pay through it afterwards, and a payment in progress is cancelled.")} ${t("This cannot be undone.")}</p>`,
  action: t("Close the link"),
  is_grave: true,
  run: async ({ link }) => {
    await post("/v1/merchant/link/close", { mch, id: link });
    return ["good", t("The link accepts no new payment. Search for its ID to see how an earlier one ended."), facts([[t("Link ID"), link]])];
  },
  after,
});

/** @param {string} mch @param {Currencies} currencies */
export const links_card = (mch, currencies) => card(t("Payment links"),
  html`<p class="soft">${t("A link has a fixed amount and can be paid once.")} <a href=${address("changes", { mch })}>${t("Links that staff created")}</a></p>`,
  html`${change_button(t("New link"), () => create(mch, currencies))}${change_button(t("Close a link"), () => close_link(mch))}`);

/** @param {string} id @param {UnusedLink} link @param {() => void} after */
export function unused_link_card(id, { mch_id, state, amount, currency, subject, store, created_at_ms, expires_ms }, after) {
  const label = { OPEN: t("Awaiting payer"), CLOSED: t("Closed"), EXPIRED: t("Expired"), RESTORED: t("Invalid after a restore") }[state] ?? state;
  return card(t("Payment link"), facts([
    [t("State"), badge(label, state === "OPEN" ? "info" : "soft")], [t("Amount"), money(amount, currency)], [t("Subject"), written(subject)],
    [t("Merchant"), merchant_link(mch_id)], [t("Store"), store && written(store)], [t("Created"), minute(created_at_ms)], [t("Payable until"), minute(expires_ms)],
  ]), state === "OPEN" ? change_button(t("Close the link"), () => close_link(mch_id, id, after)) : "");
}
