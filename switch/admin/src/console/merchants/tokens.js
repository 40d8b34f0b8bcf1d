// A merchant's API tokens.

import { html, nothing } from "./lit-html.js";
import { get, post, watch } from "./api.js";
import { ask } from "./dialog.js";
import { moment } from "./format.js";
import { t } from "./language.js";
import { merchant_label } from "./names.js";
import { aside, card, change_button, copyable, facts, field, items, loaded, notice, posted, written } from "./parts.js";

/** @typedef {{ id: string, label: string, created_by: string, created_ms: number }} Token */

/** The secrets in a response. Only the open dialog holds them. @param {{ token?: string, webhook_secret?: string }} response */
export const secrets = ({ token, webhook_secret }) => (token || webhook_secret ? html`<div class="long">${facts([
  [t("API token"), token && copyable(token)],
  [t("Webhook secret"), webhook_secret && copyable(webhook_secret)],
])}</div>${notice("wait", t("Copy this now. It is shown only once."))}` : nothing);

/** @param {string} mch @param {() => void} after */
const create = (mch, after) => ask({
  title: t("New API token for {mch}", { mch: merchant_label(mch) }),
  body: () => field(t("Label (optional)"), "label", { max: 64 }),
  action: t("Create"),
  run: async ({ label }) => ["good", t("The token is active."), secrets(await post("/v1/merchant/token/create", { mch, label }))],
  after,
});

/** @param {string} mch @param {string} id @param {() => void} after */
const revoke = (mch, id, after) => ask({
  title: t("Revoke token {id}?", { id }),
  body: () => html`<p>${t("The token stops working immediately. This cannot be undone.")}</p>`,
  action: t("Revoke"),
  is_grave: true,
  run: () => posted("/v1/merchant/token/revoke", { mch, id }),
  after,
});

/** @param {string} mch @param {AbortSignal} signal */
export function tokens_card(mch, signal) {
  /** @type {Watched<Token[]>} */
  const watched = watch(signal, () => get("/v1/merchant/tokens", { mch }, signal), () => 5000);
  const item = (/** @type {Token} */ { id, label, created_by, created_ms }) => html`<li class="heading">
    <span><code>${id}</code> ${written(label)}${aside(`${created_by} · ${moment(created_ms)}`)}</span>
    ${change_button(t("Revoke"), () => revoke(mch, id, watched.reload), id)}</li>`;
  const none = html`<p class="soft">${t("None. Tokens in configuration files are not listed.")}</p>`;
  return () => card(t("API tokens"), loaded(watched, tokens => (tokens.length ? items(tokens.map(item)) : none)),
    change_button(t("New token"), () => create(mch, watched.reload)));
}
