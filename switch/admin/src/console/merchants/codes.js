// A merchant's collection codes, and the page that prints one.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { Failure, get, post, site_now, watch } from "./api.js";
import { currency_field, proposed_of, understood } from "./currency.js";
import { ask } from "./dialog.js";
import { count, maximum_label, minute, money, parse_amount } from "./format.js";
import { t } from "./language.js";
import { merchant_label } from "./names.js";
import { Download, aside, badge, card, change_button, field, heading, items, loaded, posted, print_button, select, written } from "./parts.js";

/** @import { Currencies } from "./currency.js" */
/** @typedef {{ id: string, store: string, currency: string, amount?: number, max_amount?: number, ends_ms?: number, url?: string, tags?: Record<string, string> }} Code */

const GRACE_DAYS = [1, 7, 30];

/** @param {string} mch @param {Code} code */
const print_link = (mch, { id, url }) => (url ? html`<a class="button" href=${address("code", { mch, id })}>${t("Print")}</a>`
  : html`<small>${t("Set admin.checkout_url to print it.")}</small>`);

/** @param {string} mch @param {{ code: Code, without_oauth?: string[] }} response @returns {Outcome} */
function created(mch, { code, without_oauth }) {
  const text = without_oauth
    ? t("The new code cannot be paid inside WeChat until {account} has an AppSecret, or lists the checkout's appid in appids.page.", { account: without_oauth.join(" / ") })
    : t("The new code is ready.");
  return [without_oauth ? "wait" : "good", html`<span>${text}</span>${print_link(mch, code)}`];
}

/** @param {Currencies} currencies @param {Query} values */
const form = (currencies, { kind, amount, currency = proposed_of(currencies) }) => html`${field(t("Store"), "store", { required: true, max: 32 })}
  ${select(t("Amount"), "kind", [["max_amount", t("Entered by the payer")], ["amount", t("Fixed")]])}
  <div class="fields">${field(kind === "amount" ? t("Fixed amount") : maximum_label(currency.toUpperCase()), "amount", { required: kind === "amount", mode: "decimal" })}
    ${currency_field(currencies)}</div>${understood(amount, currency)}
  ${field(t("Tags"), "tags", { hint: "table=7, floor=2" })}`;

/** @param {string} text */
const parse_tags = text => Object.fromEntries(text.split(/[,，]/).map(pair => {
  const [, name, value] = /^([^=]+)=(.+)$/.exec(pair) ?? [];
  if (!name) throw new Failure("input", t("Enter tags like table=7, floor=2")).at("tags");
  return [name.trim(), value.trim()];
}));

/** @param {string} mch @param {Currencies} currencies @param {() => void} after */
const create = (mch, currencies, after) => ask({
  title: t("New collection code for {mch}", { mch: merchant_label(mch) }),
  body: values => form(currencies, values),
  action: t("Create"),
  run: async ({ store, kind, amount, currency: code, tags }) => {
    const currency = code.toUpperCase(), minor = amount ? parse_amount(amount, currency) : undefined;
    return created(mch, await post("/v1/merchant/code/create", { mch, store, currency, [kind]: minor, tags: tags ? parse_tags(tags) : undefined }));
  },
  after,
});

/** @param {string} mch @param {Code} code @param {() => void} after */
const reset = (mch, { id, store }, after) => ask({
  title: t("Replace the code of {store}?", { store: store ? `${store} (${id})` : id }),
  body: () => html`<p>${t("Both codes work during the grace period, so the store has time to put up the new one.")}</p>
    ${select(t("Grace period"), "days", GRACE_DAYS.map(days => [`${days}`, count(days, "day")]), "7")}`,
  action: t("Replace"),
  run: async ({ days }) => created(mch, await post("/v1/merchant/code/reset", { mch, id, grace_ms: Number(days) * 86_400_000 })),
  after,
});

/** @param {string} mch @param {Code} code @param {() => void} after */
const revoke = (mch, { id, store }, after) => ask({
  title: t("Revoke the code of {store}?", { store: store ? `${store} (${id})` : id }),
  body: () => html`<p>${t("Every printed copy stops working immediately. Open payments are not affected. This cannot be undone.")}</p>`,
  action: t("Revoke"),
  is_grave: true,
  run: () => posted("/v1/merchant/code/revoke", { mch, id }),
  after,
});

/** @param {string} mch @param {Code} code @param {() => void} after */
function code_item(mch, code, after) {
  const { id, store, currency, amount, max_amount, ends_ms } = code, has_ended = !!ends_ms && ends_ms <= site_now();
  const takes = amount ? money(amount, currency) : max_amount ? t("up to {amount}", { amount: money(max_amount, currency) }) : t("Entered by the payer");
  const end = has_ended ? badge(t("Expired"), "soft") : ends_ms ? badge(t("until {time}", { time: minute(ends_ms) }), "wait") : nothing;
  const tags = Object.entries(code.tags ?? {}).map(pair => html` · ${written(pair.join("="))}`);
  return html`<li class="heading"><span><b>${written(store)}</b> ${end}
      ${aside(html`<a href=${address("payments", { mch, tag: "code", tag_value: id })}>${id}</a> · ${takes}${tags}`)}</span>
    <div class="actions">${has_ended ? nothing : html`${print_link(mch, code)}${change_button(t("Replace"), () => reset(mch, code, after), store || id)}`}
      ${change_button(t("Revoke"), () => revoke(mch, code, after), store || id)}</div></li>`;
}

/** @param {string} mch @param {AbortSignal} signal */
export function codes_card(mch, signal) {
  /** @type {Watched<Code[]>} */
  const watched = watch(signal, () => get("/v1/merchant/codes", { mch }, signal), () => 5000);
  const listed = (/** @type {Code[]} */ codes) => (codes.length ? items(codes.map(code => code_item(mch, code, watched.reload)))
    : html`<p class="soft">${t("None. One printed code accepts both WeChat Pay and Alipay.")}</p>`);
  return (/** @type {Currencies} */ currencies) =>
    card(t("Collection codes"), loaded(watched, listed), change_button(t("New code"), () => create(mch, currencies, watched.reload)));
}

/** @param {Visit} visit @returns {Page} */
export function open({ query: { mch, id }, signal }) {
  /** @type {Watched<{ svg: string }>} */
  const poster = watch(signal, () => get("/v1/merchant/code/poster", { mch, id }, signal));
  const download = new Download(), title = t("Collection code");
  const actions = (/** @type {string} */ svg) =>
    html`${download.button(t("Save as SVG"), `code_${mch}_${id}.svg`, async () => new Blob([svg], { type: "application/octet-stream" }))}${print_button()}`;
  // As an image, the file can run no script.
  const view = () => html`${heading(title, html`<a class="button" href=${address("merchant", { mch })}>${t("Back")}</a>${poster.value ? actions(poster.value.svg) : nothing}`)}
    ${loaded(poster, ({ svg }) => html`<img class="sheet poster" alt=${title} src="data:image/svg+xml,${encodeURIComponent(svg)}">`)}`;
  return { title, view };
}
