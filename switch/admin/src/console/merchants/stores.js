// A merchant's stores, and the private QR codes of their shopkeepers' pages.

import { html } from "./lit-html.js";
import { address } from "./address.js";
import { get, post, watch } from "./api.js";
import { ask } from "./dialog.js";
import { minute } from "./format.js";
import { t } from "./language.js";
import { merchant_label } from "./names.js";
import { Download, aside, card, change_button, copyable, field, items, loaded, notice, posted, written } from "./parts.js";

/** @typedef {{ name: string, issued_ms: number }} Store */

/** Only the open dialog holds the URL. @param {{ name: string, url: string, svg: string }} page @returns {Outcome} */
const issued = ({ name, url, svg }) => ["good", t("The shopkeeper scans this code to see the store's payments."), html`
  <img class="private" alt=${t("Private QR code")} src="data:image/svg+xml,${encodeURIComponent(svg)}">
  <p class="long">${copyable(url)}</p>
  <p>${new Download().button(t("Save as SVG"), `store_${name}.svg`, async () => new Blob([svg], { type: "application/octet-stream" }))}</p>
  ${notice("wait", t("Copy this now. It is shown only once."))}`];

/** @param {string} mch @param {() => void} after */
const create = (mch, after) => ask({
  title: t("New store for {mch}", { mch: merchant_label(mch) }),
  body: () => html`<p>${t("Use exactly the store name of its collection codes.")}</p>${field(t("Store"), "name", { required: true, max: 64 })}`,
  action: t("Create"),
  run: async ({ name }) => issued(await post("/v1/merchant/store/create", { mch, name })),
  after,
});

/** @param {string} mch @param {string} name @param {() => void} after */
const reset = (mch, name, after) => ask({
  title: t("Reset the page of {name}?", { name }),
  body: () => html`<p>${t("Every phone must then scan the new private code.")}</p>`,
  action: t("Reset page"),
  is_grave: true,
  run: async () => issued(await post("/v1/merchant/store/reset", { mch, name })),
  after,
});

/** @param {string} mch @param {string} name @param {() => void} after */
const remove = (mch, name, after) => ask({
  title: t("Remove the store {name}?", { name }),
  body: () => html`<p>${t("Its page stops working. Its collection codes still accept payments.")}</p>`,
  action: t("Remove"),
  is_grave: true,
  run: () => posted("/v1/merchant/store/remove", { mch, name }),
  after,
});

/** @param {string} mch @param {AbortSignal} signal */
export function stores_card(mch, signal) {
  /** @type {Watched<Store[]>} */
  const watched = watch(signal, () => get("/v1/merchant/stores", { mch }, signal), () => 5000);
  const item = (/** @type {Store} */ { name, issued_ms }) => html`<li class="heading">
    <span><a href=${address("payments", { mch, tag: "store", tag_value: name })}>${written(name)}</a>
      ${aside(t("Private code issued {time}", { time: minute(issued_ms) }))}</span>
    <div class="actions">${change_button(t("Reset page"), () => reset(mch, name, watched.reload), name)}
      ${change_button(t("Remove"), () => remove(mch, name, watched.reload), name)}</div></li>`;
  const none = html`<p class="soft">${t("None. A store's page shows each payment on the shopkeeper's phone.")}</p>`;
  return () => card(t("Stores"), loaded(watched, stores => (stores.length ? items(stores.map(item)) : none)),
    change_button(t("New store"), () => create(mch, watched.reload)));
}
