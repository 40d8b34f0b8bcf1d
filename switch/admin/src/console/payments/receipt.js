// A receipt for printing. Its figures are those that the site has signed.

import { html, nothing } from "./lit-html.js";
import { payment_address } from "./address.js";
import { file, get, watch } from "./api.js";
import { money, timestamp } from "./format.js";
import { t } from "./language.js";
import { channel_name } from "./live.js";
import { Download, badge, facts, heading, loaded, print_button, state_of, written } from "./parts.js";
import { KINDS, METHODS, ORIGINS, word } from "./words.js";

/** @typedef {Line & { at: number, as_of?: number }} Receipt */

/** @param {string} jws @returns {Receipt} */
function payload(jws) {
  const bytes = atob(jws.split(".")[1].replaceAll("-", "+").replaceAll("_", "/"));
  return JSON.parse(new TextDecoder().decode(Uint8Array.from(bytes, byte => byte.charCodeAt(0))));
}

/** @param {Receipt} receipt @param {string | undefined} name The merchant's. */
function sheet(receipt, name) {
  const { kind, currency, amount, moved, refunded, as_of, tags } = receipt;
  return html`<article class="card sheet"><h2>${t("{kind} receipt", { kind: word(kind, KINDS) })}</h2>
    <p class="figure">${money(moved, currency)}</p><p>${receipt.state === "PAID" && refunded === undefined ? badge(t("Paid"), "soft") : state_of(receipt)}</p>
    ${facts([
      [t("Merchant"), name ? html`${written(name)} (${receipt.mch_id})` : receipt.mch_id],
      [t("Subject"), tags?.subject && written(tags.subject)],
      [t("Order amount"), moved !== amount && money(amount, currency)],
      [t("Refunded"), kind === "payment" && (refunded === undefined ? t("Unknown") : refunded && money(refunded, currency))],
      [t("Finished"), timestamp(receipt.at)],
      [t("Method"), word(receipt.method, METHODS)],
      [t("Channel"), receipt.channel && channel_name(receipt.channel)],
      [t("Account"), receipt.account],
      [t("Order ID"), receipt.out_trade_no],
      [t("Refund ID"), receipt.out_refund_no],
      [t("Origin"), receipt.origin && word(receipt.origin, ORIGINS)],
      [t("Transaction ID"), receipt.transaction_id],
      [t("Provider's transaction ID"), moved && receipt.channel_ref],
      [t("Reason"), receipt.refund_reason && written(receipt.refund_reason)],
    ])}
    <small>${as_of ? t("As of {time}.", { time: timestamp(as_of) }) : nothing}
      ${t("This is not an invoice. Only the signed file can be verified.")}</small></article>`;
}

/** @param {Visit} visit @returns {Page} */
export function open({ query: { mch = "", out_trade_no = "", out_refund_no, at }, signal }) {
  const download = new Download(), file_name = `${["receipt", mch, out_trade_no, out_refund_no].filter(Boolean).join("_")}.jws`;
  const watched = watch(signal, async () => {
    const [signed, { name }] = await Promise.all([file("/v1/books/receipt", { mch, out_trade_no, out_refund_no, at }), get("/v1/merchant", { mch }, signal)]);
    return { signed, name, receipt: payload(await signed.text()) };
  });
  const actions = (/** @type {Blob} */ signed) => html`${download.button(t("Save signed file"), file_name, async () => signed)}${print_button()}`;
  const view = () => html`${heading(t("Receipt"), html`<a class="button" href=${payment_address({ mch_id: mch, out_trade_no })}>${t("Back")}</a>
    ${watched.value ? actions(watched.value.signed) : nothing}`)}${loaded(watched, ({ receipt, name }) => sheet(receipt, name))}`;
  return { title: `${t("Receipt")} ${out_trade_no}`, view };
}
