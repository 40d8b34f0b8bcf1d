// A merchant's read-only link to its portal.

import { html } from "./lit-html.js";
import { Failure, get, post, watch } from "./api.js";
import { ask } from "./dialog.js";
import { minute } from "./format.js";
import { t } from "./language.js";
import { merchant_label } from "./names.js";
import { aside, card, change_button, copyable, field, loaded, notice, posted } from "./parts.js";

/** @typedef {{ issued_ms: number, expires_ms: number }} PortalLink */

const DAY_MS = 86_400_000;

/** Only the open dialog holds the URL. @param {"create" | "reset"} verb @param {string} mch @param {() => void} after */
const issue = (verb, mch, after) => ask({
  title: t("New portal link for {mch}", { mch: merchant_label(mch) }),
  body: () => html`<p>${t("Whoever has the link can read all of the merchant's payments and reports.")}
    ${verb === "reset" ? t("The old link and its sessions stop working.") : ""}</p>
    ${field(t("Days until it expires"), "days", { value: "90", required: true, mode: "numeric" })}`,
  action: verb === "reset" ? t("Reset link") : t("Create link"),
  is_grave: verb === "reset",
  run: async ({ days }) => {
    if (!/^[1-9]\d*$/.test(days) || Number(days) > 366) throw new Failure("input", t("Enter 1 to 366 days")).at("days");
    const { url, expires_ms } = await post(`/v1/merchant/portal-link/${verb}`, { mch, valid_ms: Number(days) * DAY_MS });
    return ["good", t("Expires {time}", { time: minute(expires_ms) }),
      html`<p class="long">${copyable(url)}</p>${notice("wait", t("Copy this now. It is shown only once."))}`];
  },
  after,
});

/** @param {string} mch @param {() => void} after */
const remove = (mch, after) => ask({
  title: t("Remove the portal link of {mch}?", { mch: merchant_label(mch) }),
  body: () => html`<p>${t("The old link and its sessions stop working.")}</p>`,
  action: t("Remove link"),
  is_grave: true,
  run: () => posted("/v1/merchant/portal-link/remove", { mch }),
  after,
});

/** @param {string} mch @param {AbortSignal} signal */
export function portal_link_card(mch, signal) {
  /** @type {Watched<{ link?: PortalLink }>} */
  const watched = watch(signal, () => get("/v1/merchant/portal-link", { mch }, signal), () => 5000);
  const issued = (/** @type {PortalLink} */ { issued_ms, expires_ms }) => html`<div class="heading">
    <span>${expires_ms > Date.now() ? t("Expires {time}", { time: minute(expires_ms) }) : t("Expired {time}", { time: minute(expires_ms) })}
      ${aside(t("Issued {time}", { time: minute(issued_ms) }))}</span>
    <div class="actions">${change_button(t("Reset link"), () => issue("reset", mch, watched.reload))}
      ${change_button(t("Remove link"), () => remove(mch, watched.reload))}</div></div>`;
  const none = () => html`<div class="heading"><p class="soft">${t("None. A link lets the merchant read its payments without a login.")}</p>
    ${change_button(t("Create link"), () => issue("create", mch, watched.reload))}</div>`;
  return () => card(t("Portal link"), loaded(watched, ({ link }) => (link ? issued(link) : none())));
}
