// The frame of the portal: the merchant and user, the tabs, and the screen that the address names.

import { html, nothing, render } from "./lit-html.js";
import { address, current } from "./address.js";
import { get, watch } from "./api.js";
import * as codes from "./codes.js";
import { IS_CHINESE, switch_language, t } from "./language.js";
import { log_in, logged_out, take_credential } from "./login.js";
import * as operations from "./operations.js";
import { link_button, loaded } from "./parts.js";
import * as payment from "./payment.js";
import * as payments from "./payments.js";
import * as receipt from "./receipt.js";
import { draw_with } from "./redraw.js";
import * as reports from "./reports.js";
import { end_session, kept, may_manage_codes, merchant, merchant_name, own_store, set_merchant } from "./session.js";
import * as statement from "./statement.js";
import * as today from "./today.js";
import { notice, written } from "./widgets.js";

/** The screens by their address. @type {Map<string, { open: (visit: Visit) => Page, tab: string, is_allowed?: () => boolean }>} */
const SCREENS = new Map(Object.entries({
  "": { open: today.open, tab: "" },
  payments: { open: payments.open, tab: "payments" },
  payment: { open: payment.open, tab: "payments" },
  receipt: { open: receipt.open, tab: "payments" },
  reports: { open: reports.open, tab: "reports" },
  statement: { open: statement.open, tab: "reports", is_allowed: () => !own_store() },
  operations: { open: operations.open, tab: "reports", is_allowed: () => !own_store() },
  codes: { open: codes.open, tab: "codes", is_allowed: may_manage_codes },
  poster: { open: codes.open_poster, tab: "codes", is_allowed: may_manage_codes },
}));

/** Each tab's screen, text and icon. */
const TABS = [
  ["", t("Today"), "M4 11l8-7 8 7v9h-5v-6H9v6H4z"],
  ["payments", t("Payments"), "M6 3h12v18l-3-2-3 2-3-2-3 2zM9.5 8h5M9.5 12h5"],
  ["reports", t("Reports"), "M4 20h16M7 16v-5M12 16V5M17 16V8"],
  ["codes", t("Codes"), "M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h3v3h3v3M14 20h2M20 14h0"],
];

/** The open screen. There is none until a session and its merchant have loaded. @type {Page | undefined} */
let page;
/** @type {Watched<unknown>} */
let entry;
let name = "", visit = new AbortController();

/** @param {string} name */
function allowed_screen(name) {
  const screen = SCREENS.get(name);
  return screen?.is_allowed?.() === false ? undefined : screen;
}

function leave() {
  visit.abort();
  [page, visit] = [undefined, new AbortController()];
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
}

/** Opens the screen that the address names. */
function arrive() {
  const now = current(), is_other = now.name !== name, screen = allowed_screen(now.name);
  if (!screen) history.replaceState(null, "", "#/");
  leave();
  name = screen ? now.name : "";
  page = (screen?.open ?? today.open)({ query: now.query, signal: visit.signal });
  draw();
  // Fields show the new address. Otherwise they would keep what was typed for the last one.
  for (const form of document.querySelectorAll("form")) form.reset();
  if (!is_other) return;
  scrollTo(0, 0);
  document.querySelector("main")?.focus({ preventScroll: true });
}

/** Starts anew, with the session that there is now or that the address brings. */
function enter() {
  leave();
  payments.forget_search();
  const { signal } = visit;
  entry = watch(signal, async () => {
    await log_in();
    if (!kept.session) return true;
    const loaded = await get("/merchant", {}, signal);
    if (signal.aborted) return;
    set_merchant(loaded);
    arrive();
  });
}

function header() {
  const store = own_store(), here = SCREENS.get(name)?.tab;
  const tab = (/** @type {string[]} */ [to, text, icon]) =>
    html`<a href=${address(to)} aria-current=${to === here ? "page" : nothing}><svg viewBox="0 0 24 24" aria-hidden="true"><path d=${icon}></path></svg>${text}</a>`;
  return html`<header><div class="bar"><b class="merchant">${written(merchant_name())}</b>
    <nav aria-label=${t("Screens")}>${TABS.filter(([to]) => allowed_screen(to)).map(tab)}</nav>
    <small class="who">${kept.session?.user ? written(kept.session.user) : t("View only")}${store ? html` · ${written(store)}` : nothing}</small></div></header>`;
}

const footer = () => html`<footer>${page ? html`<span>${t("Times are in UTC{offset}", { offset: merchant.utc_offset })}</span>` : nothing}
  <button class="quiet" lang=${IS_CHINESE ? "en" : "zh-CN"} @click=${switch_language}>${IS_CHINESE ? "English" : "中文"}</button>
  ${page ? html`${link_button()}<button class="quiet" @click=${() => end_session("logout")}>${t("Sign out")}</button>` : nothing}</footer>`;

function draw() {
  document.title = page ? `${page.title} · ${merchant_name()}` : t("Merchant portal");
  const suspended = () => notice("bad", t("This merchant is suspended, so customers cannot pay. Contact the platform."));
  render(page ? html`${header()}<main class="stack" tabindex="-1">${merchant.suspended ? suspended() : nothing}${page.view()}</main>${footer()}`
    : html`<main class="stack narrow gate"><h1>${t("Merchant portal")}</h1>${loaded(entry, logged_out)}</main>${footer()}`, document.body);
}

addEventListener("hashchange", () => (take_credential() ? enter() : page && arrive()));
addEventListener("sessionend", enter);
take_credential();
enter();
document.getElementById("unloaded")?.remove();
draw_with(draw);
draw();
