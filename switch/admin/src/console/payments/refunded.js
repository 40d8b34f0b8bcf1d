// How much of a payment has been refunded. Its own record says PAID forever.

import { html, nothing } from "./lit-html.js";
import { Failure, post } from "./api.js";
import { money } from "./format.js";
import { t } from "./language.js";
import { aside, badge, state_of } from "./parts.js";

/** @typedef {{ transaction_id: string, kind?: string, state: string, currency: string, moved: number, refunded?: number }} Listed */

const BATCH_MAX = 100;

/** The amounts by transaction ID, without payments that the site does not know. @param {string[]} ids */
export async function refunded_amounts(ids) {
  /** @type {Map<string, number>} */
  const all = new Map();
  for (let at = 0; at < ids.length; at += BATCH_MAX) {
    const { refunded } = await post("/v1/payments/refunded", { ids: ids.slice(at, at + BATCH_MAX) });
    for (const [id, amount] of Object.entries(refunded)) all.set(id, amount);
  }
  return all;
}

/**
 * Adds `refunded` to the paid records. If the site cannot tell, the list still loads, and marks them.
 * @template {Listed} T
 * @param {T[]} records @returns {Promise<T[]>}
 */
export async function with_refunds(records) {
  const amounts = await refunded_amounts(records.filter(it => it.state === "PAID").map(it => it.transaction_id)).catch(Failure.of);
  return amounts instanceof Failure ? records : records.map(it => (it.state === "PAID" ? { ...it, refunded: amounts.get(it.transaction_id) } : it));
}

/** A record's state, with the amount of a partial refund. @param {Listed} record */
export function listed_state(record) {
  const { state, moved, refunded, currency } = record;
  if (state === "PAID" && refunded === undefined) return html`${badge(t("Paid"), "soft")}${aside(t("Refunds unknown"))}`;
  return html`${state_of(record)}${refunded && refunded < moved ? aside(money(-refunded, currency)) : nothing}`;
}
