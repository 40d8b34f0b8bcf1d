// The frame of the console: the bar, and the page that the address names.

import { html, nothing, render } from "./lit-html.js";
import { open_proposals, watch_proposals } from "./accounts.js";
import { address, current, go, submitted } from "./address.js";
import { log_out, log_out_everywhere, may_change, session, site_now, why_logged_out } from "./api.js";
import * as bill from "./bill.js";
import * as bills from "./bills.js";
import * as changes from "./changes.js";
import * as codes from "./codes.js";
import * as decide from "./decide.js";
import { remedy_with } from "./dialog.js";
import { ZONE, minute, sentence } from "./format.js";
import { IS_CHINESE, switch_language, t } from "./language.js";
import * as live from "./live.js";
import { enter, forget_problem, login_page, login_problem, renew_login } from "./login.js";
import * as merchant from "./merchant.js";
import * as merchants from "./merchants.js";
import * as month from "./month.js";
import * as overview from "./overview.js";
import { empty, failed, heading, notice } from "./parts.js";
import * as payment from "./payment.js";
import * as payments from "./payments.js";
import * as receipt from "./receipt.js";
import { draw_with, redraw } from "./redraw.js";
import * as routes from "./routes.js";
import * as runbook from "./runbook.js";
import * as search from "./search.js";
import * as sites from "./sites.js";
import * as staff from "./staff.js";
import * as statement from "./statement.js";
import * as totals from "./totals.js";
import { verdict, verdict_in_short } from "./verdict.js";

/**
 * The pages by their address. `text` puts one into the bar, `under` marks another's place there,
 * and `is_public` ones need no session where the site tells its figures without one.
 * @type {Map<string, { open: (visit: Visit) => Page, text?: string, under?: string, is_public?: boolean }>}
 */
const PAGES = new Map(Object.entries({
  "": { open: overview.open, text: t("Overview"), is_public: true },
  overview: { open: overview.open, under: "", is_public: true },
  payments: { open: payments.open, text: t("Payments") },
  payment: { open: payment.open, under: "payments" },
  receipt: { open: receipt.open, under: "payments" },
  search: { open: search.open, under: "payments" },
  totals: { open: totals.open, text: t("Totals") },
  bills: { open: bills.open, text: t("Reconciliation") },
  bill: { open: bill.open, under: "bills" },
  month: { open: month.open, under: "bills" },
  statement: { open: statement.open, under: "bills" },
  decide: { open: decide.open, text: t("To decide") },
  merchants: { open: merchants.open, text: t("Merchants") },
  merchant: { open: merchant.open, under: "merchants" },
  code: { open: codes.open, under: "merchants" },
  routes: { open: routes.open, text: t("Routes") },
  sites: { open: sites.open, text: t("Sites"), is_public: true },
  staff: { open: staff.open, text: t("Staff") },
  changes: { open: changes.open, text: t("Changes") },
  runbook: { open: runbook.open, is_public: true },
}));

/** @type {Page} */
const LOGIN = { title: t("Log in"), view: login_page };
/** @type {Page} */
const UNKNOWN = { title: t("No such page"), view: () => html`${heading(t("No such page"))}${empty(t("The console has no page at this address"), t("Choose one in the bar above."))}` };

/** Where roles that do not operate the sites start. @type {Record<string, string | undefined>} */
const HOMES = { support: "payments", finance: "bills" };
const home = () => HOMES[session()?.role ?? ""] ?? "";

let page = UNKNOWN, name = "", visit = new AbortController();
/** The address of the open view. A login link that is opened in this tab comes back to it. */
let last_address = "#/";

/** Opens the page that the address names. */
async function arrive() {
  const code = /^#login=(.*)/.exec(location.hash)?.[1];
  if (code !== undefined) {
    // The code leaves the address and the history before it is used.
    history.replaceState(null, "", last_address);
    await enter(code);
    // A renewed login returns to the dialog that asked for it.
    if (document.querySelector("dialog[open]")) return;
  } else if (location.hash !== last_address) forget_problem();
  last_address = location.hash || "#/";
  const now = current(), is_other = now.name !== name;
  if (now.name === "login" && session()) return location.replace("#/");
  if (now.name === "" && home()) return location.replace(address(home()));
  visit.abort();
  [name, visit] = [now.name, new AbortController()];
  if (may_change() && name !== "decide") watch_proposals(visit.signal, 30_000);
  const known = PAGES.get(name);
  page = !known && name !== "login" ? UNKNOWN : known && (known.is_public || session()) ? known.open({ query: now.query, signal: visit.signal }) : LOGIN;
  draw();
  // Fields show the new address. Otherwise they would keep what was typed for the last one.
  for (const form of document.querySelectorAll("form")) if (!form.closest("dialog")) form.reset();
  if (!is_other) return;
  scrollTo(0, 0);
  document.querySelector("main")?.focus({ preventScroll: true });
}

function pages() {
  const waiting = live.to_decide() + (may_change() ? open_proposals : 0);
  const here = PAGES.get(name)?.under ?? name;
  return html`<nav aria-label=${t("Pages")}>${[...PAGES].map(([to, { text }]) => (text ? html`<a href=${address(to || (home() && "overview"))} aria-current=${to === here ? "page" : nothing}>${text}
    ${to === "decide" && waiting ? html`<span class="badge wait">${waiting}</span>` : nothing}</a>` : nothing))}</nav>`;
}

function operator() {
  const now = session();
  if (!now) return html`<a class="button" href=${address("login")}>${t("Log in")}</a>`;
  return html`<span><b>${now.name}</b> <small>${now.role === "viewer" ? t("read only, ") : ""}${t("until {time}", { time: minute(now.ends_ms) })}</small></span>
    <button class="quiet" @click=${log_out_everywhere}>${t("Log out")}</button>`;
}

function bar() {
  const cluster = live.answer?.own.status.cluster ?? session()?.cluster;
  return html`<header><div class="bar">
    <a class="brand" href="#/">payswitch ${cluster ? html`<small tabindex="-1" title=${cluster}>${t("cluster {id}", { id: cluster.slice(0, 8) })}</small>` : nothing}</a>
    <form role="search" @submit=${submitted(({ q }) => q && go(address("search", { q })))}>
      <input id="search" name="q" type="search" value=${name === "search" ? current().query.q ?? "" : ""} aria-label=${t("Search")} aria-keyshortcuts="/"
        placeholder=${t("ID, merchant, or amount and time")} autocomplete="off" autocapitalize="off" spellcheck="false"><kbd aria-hidden="true">/</kbd></form>
    <div class="who">${operator()}
      <button class="quiet" lang=${IS_CHINESE ? "en" : "zh-CN"} @click=${switch_language}>${IS_CHINESE ? "English" : "中文"}</button></div>${pages()}</div></header>`;
}

/** What the login page would say, on the pages that stay open without a session. */
function logged_out() {
  const text = login_problem || (why_logged_out && sentence(why_logged_out));
  return text ? notice(login_problem ? "bad" : "wait",
    html`<span>${text}</span>${session() ? nothing : html`<a href=${address("login")}>${t("Log in")}</a>`}`) : nothing;
}

function draw() {
  if (site_now() >= (session()?.ends_ms ?? Infinity)) return log_out(t("Your session has ended"));
  const shown = live.refusal?.code === "login_required" && !session() ? LOGIN : page;
  document.title = `${verdict()?.mark ?? ""}${shown.title} · payswitch`;
  render(html`${bar()}${["", "overview"].includes(name) ? nothing : verdict_in_short()}
    <main class="stack" tabindex="-1">${live.refusal?.status === 403 ? failed(live.refusal) : nothing}${shown === LOGIN ? nothing : logged_out()}${shown.view()}</main>
    <footer>${t("Times are those of this browser ({zone}).", { zone: ZONE })} <a href=${address("runbook")}>${t("Runbook")}</a> <a href="/licenses">${t("Licences")}</a></footer>`, document.body);
  shown.drawn?.();
}

/** `/` goes to the search field, unless somebody types. @param {KeyboardEvent} event */
function shortcut(event) {
  const is_typing = event.target instanceof Element && event.target.closest("input, select, dialog");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || is_typing) return;
  event.preventDefault();
  const field = /** @type {HTMLInputElement} */ (document.getElementById("search"));
  field.focus();
  field.select();
}

function close_dialogs() {
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
}

addEventListener("keydown", shortcut);
addEventListener("hashchange", () => {
  if (!location.hash.startsWith("#login=")) close_dialogs();
  arrive();
});
addEventListener("sessionchange", () => {
  // A dialog may show a secret, or a change that the previous person prepared.
  close_dialogs();
  arrive();
});
remedy_with(renew_login);
await arrive();
document.getElementById("unloaded")?.remove();
draw_with(draw);
redraw();
live.follow();
