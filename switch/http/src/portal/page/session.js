// Who is signed in, for which merchant, and what they may do.

import { tab_storage } from "./browser.js";

/**
 * @typedef {{ token: string, mch_id: string, user: string, store?: string, refund_limits: Record<string, number>, codes: boolean,
 *   return_url?: string }} Session
 * @typedef {{ mch_id: string, name: string, suspended: boolean, utc_offset: string, currencies?: string[] }} Merchant
 * @typedef {{ session?: Session, ticket?: string, ended?: "session" | "ticket" | "link" | "logout", return_url?: string }} Kept
 */

/** The key in `sessionStorage`, which each tab has for itself. */
const KEPT = "payswitch.portal";

/** The session and the ticket that opened it, or else what has ended. @type {Kept} */
export let kept = JSON.parse(tab_storage.get(KEPT) ?? "{}");
/** Loaded before any screen opens. @type {Merchant} */
export let merchant;

/** The link that opened the session. It outlasts the session by months, so it is never stored. @type {string | undefined} */
let link;

/** An address that lets this user in from another browser. */
export const way_in = () => (link ? `${location.origin}${location.pathname}#link=${link}` : kept.session?.return_url);

/** @param {Kept} next @param {string} [opened_by] */
export function keep(next, opened_by) {
  link = next.session && opened_by;
  tab_storage.set(KEPT, JSON.stringify(kept = next));
}

/** @param {Merchant} loaded */
export function set_merchant(loaded) {
  merchant = loaded;
}

/** @param {Kept["ended"]} ended */
export function end_session(ended) {
  keep({ ended, ticket: kept.ticket, return_url: kept.session?.return_url });
  dispatchEvent(new Event("sessionend"));
}

export const merchant_name = () => merchant.name || merchant.mch_id;
/** The store to which the session is confined. */
export const own_store = () => kept.session?.store;
export const may_manage_codes = () => !!kept.session?.codes;
/** The most that one payment's refunds may add up to; 0 without the right to refund. @param {string} currency */
export const refund_limit = currency => kept.session?.refund_limits[currency] ?? 0;
