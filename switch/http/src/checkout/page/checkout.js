// Follows the link's status, and acts on taps. Only the server decides whether it is paid.

/**
 * @typedef {{name: string, up: boolean, withdrawn?: boolean}} Wallet
 * @typedef {{transaction_id: string, is_recent: boolean, refunded?: string, refunding?: string}} Receipt
 * @typedef {{path: string, page: string}} Previous
 * @typedef {{state: string, try: number, amount?: string, currency: string, wallets: Wallet[], scan: string[], own: boolean, h5?: boolean, closes_late?: boolean, cancelled?: boolean,
 *   wallet?: string, offer?: {kind: string, text: string}, left_ms?: number, paid_ms?: number, receipt?: Receipt, previous?: Previous, last_paid?: Previous}} Status
 * @typedef {Previous & Partial<Status>} Purchase
 */

/** @param {string} id */
const element = id => /** @type {HTMLElement} */ (document.getElementById(id));
/**
 * An error page has only `error`, `device`, `icp` and `again`. Of the others, only a code's has `again`.
 * @type {{error?: string, device: string, merchant: string, subject: string, max_amount?: string, icp?: string,
 *   return_url?: string, again?: string, path?: string, address?: string, status: Status}}
 */
const page = JSON.parse(element("data").textContent || "");
const PATH = page.path || location.pathname;
const IN_WALLET = ["wechat", "alipay"].includes(page.device);
const IS_OUTAGE = ["busy", "unavailable"].includes(page.error || "");
const IN_PROGRESS = ["waiting", "closing"];
/** Longer than a server caches a status. */
const POLL_MS = 1500;
const BRIDGE_MS = 3000;
/** A page that had no status for longer did not see what happened meanwhile. */
const WATCHING_MS = 120000;
const amount = /** @type {HTMLInputElement} */ (h("input", { id: "amount", name: "amount", inputMode: "decimal", autocomplete: "off", maxLength: 24, placeholder: "0" }));
const ui = {
  asking: "", starting: "", abandoning: false, confirmed: false, expiring: false, overdue: false, offline: false, error: "", detail: "",
  shows_all: false, saw_payment: false,
  withdrawn: /** @type {string[]} */ ([]),
  previous: /** @type {Purchase[]} */ ([]),
};
let link = page.status;
let opens_wallet = false, deadline = 0, updated = 0, requests = 0, timer = 0, drawn = "", summarised = "";
/** How many of the next polls have the wallet queried. A page may be loaded by a return from it. */
let refreshes = 1;

/** Redraws only after a change, which keeps the focus and the QR code steady. */
function draw() {
  const state = page.error || (ui.abandoning ? "closing" : link.state);
  const seconds = Math.ceil((deadline - Date.now()) / 1000);
  ui.overdue = state == "closing" && seconds <= 0;
  // The document and the polls order their fields differently.
  const sorted = (/** @type {string} */ _, /** @type {object} */ it) => (it && it.constructor == Object ? Object.entries(it).sort() : it);
  const key = JSON.stringify([{ ...link, left_ms: 0 }, ui, t("language")], sorted);
  if (key != drawn) redraw(state);
  drawn = key;
  if (!element("countdown")) return;
  element("countdown").hidden = seconds <= 0 || ui.abandoning;
  element("left").textContent = `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`;
}

/** @param {string} state */
function redraw(state) {
  const focus = (document.activeElement || document.body).id;
  const error = ui.offline ? "unavailable" : ui.error;
  document.body.dataset.state = state;
  document.body.className = link && page.device == "desktop" ? "split" : "";
  document.title = link ? t("title", page.merchant) : t(state).split("|")[0];
  const alert = error && error_notice(error), is_amount = error.startsWith("amount");
  amount.setAttribute("aria-invalid", String(is_amount));
  // Moving the amount's field would close the phone's keyboard.
  const key = link && [link.state, link.amount, is_amount && error, t("language")].join();
  if (key != summarised) fill(element("summary"), link ? summary(is_amount && alert) : []);
  summarised = key;
  fill(element("panel"), [!is_amount && alert, ...panel(state)]);
  fill(element("footer"), footer());
  if (focus && element(focus)) element(focus).focus();
}

/** @param {Partial<typeof ui>} changes */
function change(changes) {
  Object.assign(ui, changes);
  draw();
}

function switch_language() {
  document.documentElement.lang = document.documentElement.lang == "en" ? "zh-CN" : "en";
  draw();
}

/** Resolves to a status, an error, or neither. @param {string} path @param {object} [body] */
function call(path, body) {
  const abort = new AbortController();
  setTimeout(() => abort.abort(), body ? 30000 : 12000);
  const post = body && { method: "POST", body: JSON.stringify(body), headers: { "Content-Type": "application/json" } };
  return fetch(path, { ...post, signal: abort.signal }).then(response => response.json()).catch(() => ({}));
}

/** Only the newest request's response counts. @param {string} action @param {object} [body] */
async function send(action, body) {
  clearTimeout(timer);
  const request = ++requests, result = await call(`${PATH}/${action}`, body);
  if (request != requests) return;
  if (result.error == "sign_in") return location.reload();
  // A new purchase need not wait for this one to close.
  if (action == "abandon" && page.again && result.state != "paid") return location.replace(page.again);
  if (result.error == "withdrawn") ui.withdrawn.push(ui.starting);
  if (action == "pay") ui.starting = "";
  // A receipt stays valid without a connection.
  ui.offline = !result.state && action != "pay" && result.error != "busy" && link.state != "paid";
  if (result.state && action == "status?refresh") refreshes--;
  if (result.state) return update(result);
  if (action == "pay") ui.error = result.error in TEXTS ? result.error : "unavailable";
  draw();
  if (action == "pay" && ui.error.startsWith("amount")) amount.focus();
  timer = setTimeout(poll, action == "pay" ? 0 : 2 * POLL_MS);
}

/** The error to show when the state or the try changes. @param {Status} next */
function error_after(next) {
  const withdrawn = (/** @type {Status} */ it) => it.wallets.filter(wallet => wallet.withdrawn).length;
  if (next.state != "open" || ui.abandoning) return "";
  if (withdrawn(next) > withdrawn(link)) return "withdrawn";
  return link.state == "waiting" ? "unpaid" : ui.error;
}

/** @param {Status} next */
function update(next) {
  const is_new = next.state != link.state || next.try != link.try;
  if (is_new) {
    const confirmed = ui.confirmed && next.state == "closing" && next.try == link.try;
    const saw_payment = next.state == "paid" && !IN_WALLET && Date.now() - updated < WATCHING_MS;
    Object.assign(ui, { error: error_after(next), asking: "", abandoning: false, confirmed, saw_payment });
  }
  updated = Date.now();
  // These errors must not outlive their causes.
  if (ui.error == "unavailable") ui.error = "interrupted";
  if (ui.error == "wallet_down" && next.wallets.filter(it => it.up).length > link.wallets.filter(it => it.up).length) ui.error = "";
  if (next.left_ms != null) deadline = Date.now() + next.left_ms;
  else if (is_new || !deadline) deadline = Date.now() + 500000;
  link = next;
  ui.expiring = link.state == "open" && deadline - Date.now() < 300000;
  // A reload then shows this purchase instead of a new form.
  if ((is_new || link.state == "paid") && link.own && page.again) history.replaceState(null, "", page.address);
  if (link.state == "open") follow_previous();
  draw();
  if (opens_wallet && link.offer) open_wallet();
  const shop = page.return_url;
  if (link.state == "paid" && shop && (outcome()[0] == "paid" || (is_new && !IN_WALLET))) setTimeout(() => location.replace(shop), 3000);
  timer = setTimeout(poll, POLL_MS * (link.state == "paid" ? 10 : link.state == "open" && page.device != "desktop" ? 3 : 1));
}

function follow_previous() {
  for (const it of [link.previous, link.last_paid]) if (it && !ui.previous.some(known => known.path == it.path)) ui.previous.push({ ...it });
  ui.previous.filter(it => it.state != "paid").forEach(async previous => {
    const { state, amount, paid_ms, receipt } = await call(`${previous.path}/status${previous.state ? "" : "?refresh"}`);
    if (state) Object.assign(previous, { state, amount, paid_ms, receipt });
    draw();
  });
}

/** Reloads an error page once that would work. A blind reload could end on the browser's own error page. */
function recover() {
  const has_ended = (/** @type {Response} */ it) => it.status != 429 && it.status < 500;
  const probe = () => fetch(location.href, { redirect: "manual" }).then(it => (has_ended(it) ? location.reload() : recover()), recover);
  setTimeout(probe, POLL_MS * (2 + 2 * Math.random()));
}

/** A failover can lose an abandon request, so it is repeated until it shows. A receipt can gain refunds. */
function poll() {
  if (!link || document.hidden || ui.starting || !(link.own || ["open", ...IN_PROGRESS].includes(link.state))) return;
  if (ui.abandoning) abandon();
  else send(refreshes > 0 && link.own ? "status?refresh" : "status");
}

/** Whether giving up a try at this wallet can make the link wait for minutes. @param {string} wallet */
const blocks_link = wallet => !page.again && !(wallet in WALLETS && WALLETS[wallet].closes_unscanned && !link.closes_late);

/** Asks first if the choice could charge twice, or block the link's other wallets. @param {string} wallet */
function choose(wallet) {
  const has_others = link.scan.length > 0 || link.wallets.length > 1;
  if ((blocks_link(wallet) && page.device == "desktop" && has_others) || previous_notices()[0]) change({ asking: wallet });
  else pay(wallet);
}

/** @param {string} wallet */
async function pay(wallet) {
  change({ asking: "", starting: wallet, error: "" });
  // Such a try could never be paid, and would only block the link.
  if (page.device == "wechat" && !(await find_bridge())) {
    change({ starting: "", error: "no_bridge" });
    return poll();
  }
  opens_wallet = true;
  refreshes = 0;
  send("pay", { wallet, amount: amount.value });
}

function abandon() {
  opens_wallet = false;
  change({ abandoning: true, error: "" });
  send("abandon", { try: link.try });
}

/** WeChat injects its bridge some time after the page loads. Some of its windows never do. */
async function find_bridge() {
  if (!Reflect.get(window, "WeixinJSBridge")) await new Promise(resolve => {
    document.addEventListener("WeixinJSBridgeReady", resolve, { once: true });
    setTimeout(resolve, BRIDGE_MS);
  });
  return Reflect.get(window, "WeixinJSBridge");
}

async function open_wallet() {
  opens_wallet = false;
  const { offer, try: opened } = link;
  if (!offer || offer.kind == "qr") return;
  if (offer.kind == "link") return location.assign(offer.text);
  change({ error: "" });
  const bridge = await find_bridge();
  if (ui.abandoning || !link.offer || link.try != opened) return;
  if (!bridge) return change({ error: "no_bridge" });
  const result = await new Promise(resolve => bridge.invoke("getBrandWCPayRequest", JSON.parse(offer.text), resolve)).catch(error => ({ err_msg: String(error) }));
  if (!IN_PROGRESS.includes(link.state) || link.try != opened || /:cancel$/.test(result.err_msg)) return;
  if (!/:ok$/.test(result.err_msg)) return change({ error: "declined", detail: String(result.err_desc || result.err_msg) });
  change({ confirmed: true });
  // The wallet's own servers may learn of it a moment later.
  refreshes = 3;
  poll();
}

amount.addEventListener("keydown", event => {
  const button = link.wallets.length == 1 && element("pay-" + link.wallets[0].name);
  if (event.key == "Enter" && !event.isComposing && button) button.click();
});
document.addEventListener("visibilitychange", () => {
  refreshes = Math.max(refreshes, 1);
  poll();
});
setInterval(draw, 500);
if (link) update(link);
else draw();
// A failed sign-in has `again`, and its own address works only once.
if (IS_OUTAGE && !page.again) recover();
amount.focus();
