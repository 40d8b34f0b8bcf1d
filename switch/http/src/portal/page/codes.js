// Collection codes: their list, their changes, and their posters.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { Failure, get, new_id, post, watch } from "./api.js";
import { currency_field, proposed_of, understood } from "./currency.js";
import { ask } from "./dialog.js";
import { count, maximum_label, parse_amount } from "./format.js";
import { t } from "./language.js";
import { IS_WECHAT, back_link, cash, loaded } from "./parts.js";
import { merchant } from "./session.js";
import { DAY_MS, moment, plus_days, today } from "./time.js";
import { aside, badge, empty, field, heading, print_button, select, written } from "./widgets.js";

/** @typedef {{ id: string, store: string, currency: string, amount?: number, max_amount?: number, ends_ms?: number, tags?: Record<string, string> }} Code */

/** A6 at 300 dots per inch. */
const POSTER = { width: 1240, height: 1748 };

/** @param {string} id */
const code_path = id => `/codes/${encodeURIComponent(id)}`;
/** @param {Code} code */
const name_of = ({ id, store }) => (store ? `${store} (${id})` : id);
/** @param {Code} code @returns {Outcome} */
const ready = ({ id }) => ["good", html`<span>${t("The new code is ready.")}</span><a class="button" href=${address("poster", { id })}>${t("Show poster")}</a>`];

/** @param {AbortSignal} signal @returns {Promise<import("./currency.js").Currencies>} */
async function load_currencies(signal) {
  const routed = merchant.currencies ?? [], last = { state: "PAID", from: plus_days(today(), -90), limit: 1 };
  const page = routed.length === 1 ? undefined : await get("/payments", last, signal).catch(() => undefined);
  return { routed, last_sale: page?.lines[0]?.currency ?? "" };
}

/** @param {import("./currency.js").Currencies} currencies @param {() => void} after */
function create(currencies, after) {
  const request_id = new_id();
  /** @param {Query} values */
  async function run({ store, kind, amount, currency: code }) {
    const currency = code.toUpperCase(), minor = amount ? parse_amount(amount, currency) : undefined;
    if (minor === 0) throw new Failure("input", t("Enter more than 0.")).at("amount");
    return ready(await post("/codes", { request_id, store, currency, [kind]: minor }));
  }
  ask({
    title: t("New code"),
    body: ({ kind, amount, currency = proposed_of(currencies) }) => html`${field(t("Store, as customers will see it"), "store", { required: true, max: 32 })}
      ${select(t("Amount"), "kind", [["max_amount", t("Entered by the customer")], ["amount", t("Fixed")]])}
      ${field(kind === "amount" ? t("Fixed amount") : maximum_label(currency.toUpperCase()), "amount", { required: kind === "amount", mode: "decimal" })}
      ${currency_field(currencies)}${understood(amount, currency)}`,
    action: t("Create"),
    run,
    after,
  });
}

/** @param {Code} code @param {() => void} after */
const reset = (code, after) => ask({
  title: t("Replace the code of {store}?", { store: name_of(code) }),
  body: () => html`<p>${t("You get a new code with the same settings. If the old one was stolen or misused, stop it at once.")}</p>
    ${select(t("The old code stops working"), "days", [["", t("Choose…")], ["0", t("At once")], ...[1, 7, 30].map(days =>
      /** @type {[string, string]} */ ([`${days}`, t("After {days}", { days: count(days, "day") })]))])}`,
  action: t("Replace"),
  async run({ days }) {
    // No default is safe: a stolen code must stop, and a poster on the counter must not.
    if (!days) throw new Failure("input", t("Choose when the old code stops working.")).at("days");
    return ready(await post(`${code_path(code.id)}/reset`, { grace_ms: Number(days) * DAY_MS }));
  },
  after,
});

/** @param {Code} code @param {() => void} after */
const revoke = (code, after) => ask({
  title: t("Revoke the code of {store}?", { store: name_of(code) }),
  body: () => html`<p>${t("Every printed copy stops working at once. Payments in progress still complete. This cannot be undone.")}</p>`,
  action: t("Revoke"),
  is_grave: true,
  run: () => post(`${code_path(code.id)}/revoke`, {}).then(() => ["good", t("The code is revoked. Remove its posters.")]),
  after,
});

/** @param {Code} code */
const has_ended = ({ ends_ms }) => !!ends_ms && ends_ms <= Date.now();

/** @param {Code} code @param {Code[]} newer @param {() => void} after */
function code_card(code, newer, after) {
  const { id, store, currency, amount, max_amount, ends_ms } = code;
  const terms = amount ? t("Fixed at {amount}", { amount: cash(amount, currency) })
    : max_amount ? t("Any amount up to {amount}", { amount: cash(max_amount, currency) }) : t("Entered by the customer");
  const status = has_ended(code) ? badge(t("Stopped"), "soft") : ends_ms ? badge(t("Until {time}", { time: moment(ends_ms) }), "wait") : badge(t("In use"), "good");
  const is_replaced = ends_ms && newer.some(it => it.store === store && it.amount === amount);
  const button = (/** @type {string} */ text, /** @type {typeof reset} */ change) =>
    html`<button aria-label=${`${text}: ${name_of(code)}`} @click=${() => change(code, after)}>${text}</button>`;
  return html`<li class="card code"><div class="heading"><h2>${store ? written(store) : t("No store")}</h2>${status}</div>
    ${aside(html`${id} · ${terms}${Object.entries(code.tags ?? {}).map(pair => html` · ${written(pair.join("="))}`)}`)}
    <div class="actions spread">${has_ended(code) ? nothing : html`<a class="button" href=${address("poster", { id })}>${t("Poster")}</a>${is_replaced ? nothing : button(t("Replace"), reset)}`}
      ${button(t("Revoke"), revoke)}</div></li>`;
}

/** @param {Visit} visit @returns {Page} */
export function open({ signal }) {
  /** @type {Watched<{ codes: Code[] }>} */
  const watched = watch(signal, () => get("/codes", {}, signal));
  const content = (/** @type {{ codes: Code[] }} */ { codes }) => (codes.length
    ? html`<ul class="codes">${[...codes].reverse().sort((a, b) => Number(has_ended(a)) - Number(has_ended(b)))
      .map(code => code_card(code, codes.slice(codes.indexOf(code) + 1), watched.reload))}</ul>`
    : html`<div class="card">${empty(t("No collection codes yet"), t("Create one and print it. Customers scan it with WeChat or Alipay."))}</div>`);
  const currencies = watch(signal, () => load_currencies(signal));
  const new_button = () => {
    const { value } = currencies;
    return value ? html`<button class="main" @click=${() => create(value, watched.reload)}>${t("New code")}</button>` : nothing;
  };
  const view = () => html`${heading(t("Collection codes"), new_button())}${loaded(watched, content)}`;
  return { title: t("Collection codes"), view };
}

/** Phones save a PNG to their album, but not an SVG. As an image, the SVG can run no script. @param {string} svg */
async function as_png(svg) {
  const image = new Image(), canvas = Object.assign(document.createElement("canvas"), POSTER);
  await new Promise((onload, onerror) => Object.assign(image, { onload, onerror, src: `data:image/svg+xml,${encodeURIComponent(svg)}` }));
  canvas.getContext("2d")?.drawImage(image, 0, 0, POSTER.width, POSTER.height);
  return canvas.toDataURL("image/png");
}

/** @param {Visit} visit @returns {Page} */
export function open_poster({ query: { id = "-" }, signal }) {
  const poster = watch(signal, async () => as_png((await get(`${code_path(id)}/poster`, {}, signal)).svg));
  const content = (/** @type {string} */ png) => html`<img class="poster" alt=${t("Collection code")} src=${png}>
    ${IS_WECHAT ? nothing : html`<div class="actions spread"><a class="button" href=${png} download=${`code_${id}.png`}>${t("Save image")}</a>${print_button()}</div>`}
    <p class="hint">${IS_WECHAT ? t("Press and hold the image to save it.") : nothing} ${t("Scan it with WeChat and with Alipay before you put it up.")}</p>`;
  const view = () => html`<div class="stack narrow">${back_link(address("codes"), t("Collection codes"))}${heading(t("Collection code"))}${loaded(poster, content)}</div>`;
  return { title: t("Collection code"), view };
}
