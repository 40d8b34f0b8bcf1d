// Builds the page. All data becomes text nodes or attributes, never markup.

/** @typedef {Node | string | false | null | undefined} Child */

const RING = "M12 3a9 9 0 1 0 .01 0";
/** @type {Record<string, string>} */
const ICONS = {
  card: "M4 6h16v12H4zM4 10h16M7 14h3",
  check: "m5 12.5 5 5 9-10",
  clock: RING + "M12 7v5l3 2",
  alert: RING + "M12 8v4.5M12 16h.01",
  refund: "M9 5 4 10l5 5M4 10h11a5 5 0 0 1 0 10h-3",
  stop: RING + "M6 6l12 12",
  spin: "M12 3a9 9 0 1 0 9 9",
  next: "m10 7 5 5-5 5",
  back: "M19 12H5m6-6-6 6 6 6",
};

/** @param {string} name Tag and classes. @param {object} properties @param {Child[]} children */
function h(name, properties, ...children) {
  const [tag, ...classes] = name.split(".");
  const element = document.createElement(tag);
  for (const [key, value] of Object.entries(properties)) {
    if (/^(role|aria-)/.test(key)) element.setAttribute(key, value);
    else Reflect.set(element, key, value);
  }
  element.className = classes.join(" ");
  return fill(element, children);
}

/** @param {HTMLElement} element @param {Child[]} children */
function fill(element, children) {
  element.textContent = "";
  for (const child of children) if (child) element.append(child);
  return element;
}

/** @param {string} name */
function icon(name) {
  const [svg, path] = ["svg", "path"].map(tag => document.createElementNS("http://www.w3.org/2000/svg", tag));
  svg.setAttribute("viewBox", "0 0 24 24");
  svg.setAttribute("class", name);
  svg.setAttribute("aria-hidden", "true");
  path.setAttribute("d", (name in WALLETS ? WALLETS[name].icon : ICONS[name]) || ICONS.card);
  svg.append(path);
  return svg;
}

/** Formats a decimal text, without rounding. @param {string} decimal */
function money(decimal = "") {
  const grouped = decimal.replace(/^\d+/, whole => whole.replace(/\B(?=(\d{3})+$)/g, ","));
  return (link.currency == "CNY" ? "¥" : link.currency + " ") + grouped;
}

/** In the payer's time zone. @param {number} ms */
const date_time = (ms = 0) => new Date(ms - new Date(ms).getTimezoneOffset() * 60000).toISOString().slice(0, 19).replace("T", " ");
/** @param {string[]} wallets */
const apps = wallets => wallets.map(name => t(name in WALLETS ? name + "_app" : name)).join(t("or"));
/** @param {string} key */
const heading = (key, value = "") => t(key, value).split("|").map((text, at) => h(at ? "p" : "h2", {}, text));
/** @param {string} name */
const badge = name => h("div.badge." + name, {}, icon(name));
/** @param {string} wallet */
const mark = wallet => h("span.mark", {}, icon(wallet));
/** Leaves out the rows without a value. @param {Child[][]} rows */
const table = (...rows) => h("dl", {}, ...rows.filter(row => row[1]).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));
/** @param {string} key */
const countdown = key => h("small", { id: "countdown", "aria-live": "off" }, t(key), h("time", { id: "left" }));
/** @param {string} id @param {string} text @param {Child} [action] */
const notice = (id, text, action) => h("div.notice", { id }, icon("alert"), h("span", {}, text), action);
/** @param {string[]} wallets */
const in_app = wallets => [...heading("use_app", apps(wallets)), qr_code("link.svg")];
const new_payment = () => page.again && h("a.quiet", { id: "again", href: page.again }, t("again"));

/** @param {string} file */
function qr_code(file) {
  const src = `${PATH}/${file}`;
  // A new element would be blank until it has loaded.
  if (element("qr") && element("qr").getAttribute("src") == src) return element("qr");
  const onerror = () => void setTimeout(() => image.isConnected && image.setAttribute("src", src), 2000);
  /** @type {HTMLElement} */
  const image = h("img.qr", { id: "qr", alt: t("qr"), src, onerror });
  return image;
}

/** @param {Child} error About the entered amount. */
function summary(error) {
  const price = link.amount && money(link.amount);
  const back = page.return_url && h("a", { href: page.return_url, title: t("back", page.merchant) }, icon("back"));
  const avatar = h("span.avatar", { "aria-hidden": "true" }, [...page.merchant][0]);
  return [
    h("div.merchant", {}, back, avatar, h("h1", {}, page.merchant)),
    h("p.subject", {}, page.subject),
    price ? h("div.price", {}, price) : link.state == "open" && h("label.entry", {}, t("amount"), h("span.price", {}, money(""), amount)),
    error,
    price && !page.again && table([page.subject, price], [t("total"), price]),
  ];
}

/** @param {Wallet} wallet */
function wallet_button({ name, up, withdrawn }) {
  const properties = { id: "pay-" + name, disabled: !up || !!ui.starting, onclick: () => choose(name) };
  const spinner = ui.starting == name && icon("spin");
  if (up && IN_WALLET) return h("button.primary." + name, properties, spinner || icon(name), t("pay", t(name)));
  const label = h("span.name", {}, t(name), !up && h("small", {}, t(withdrawn ? "not_offered" : "down")));
  return h("button.wallet." + (up ? name : "down"), properties, mark(name), label, up && (spinner || icon("next")));
}

/** About one of this browser's earlier purchases, unless it has ended unpaid. @param {Purchase} purchase @param {number} at */
function previous_notice({ page: href, state, amount, paid_ms, receipt }, at) {
  const id = "previous" + (at || ""), view = h("a", { id: "view" + (at || ""), href }, t("view"));
  const refund = receipt && (receipt.refunded || receipt.refunding);
  if (!state) return notice(id, t("previous_unknown"), view);
  if (refund) return notice(id, t("previous_refunded", money(refund)), view);
  if (state == "paid") return notice(id, t("previous_paid", `${money(amount)} (${date_time(paid_ms).slice(11)})`), view);
  return IN_PROGRESS.includes(state) && notice(id, t("previous_open", money(amount)), view);
}

const previous_notices = () => ui.previous.map(previous_notice).filter(Boolean);

/** @param {string} wallet */
function question_panel(wallet) {
  return [
    ...heading(page.again ? "ask_again" : "ask_wallet", t(wallet)),
    h("button.primary." + wallet, { id: "proceed", onclick: () => pay(wallet) }, t("proceed")),
    h("button.quiet", { id: "dismiss", onclick: () => change({ asking: "" }) }, t("dismiss")),
  ];
}

/** @returns {Child[]} */
function open_panel() {
  const wallets = link.wallets.map(it => (ui.withdrawn.includes(it.name) ? { ...it, up: false, withdrawn: true } : it));
  const expiry = ui.expiring && countdown("expires");
  if (page.device == "desktop" && link.scan.length) {
    // A button would commit the link to its wallet, which a scan does not. But a merchant may lack a JSAPI contract.
    const others = wallets.filter(it => ui.shows_all || !link.scan.includes(it.name)).map(wallet_button);
    const more = others.length < wallets.length && h("button.quiet", { id: "more", onclick: () => change({ shows_all: true }) }, t("more"));
    return [...heading("scan", apps(link.scan)), qr_code("link.svg"), expiry, others[0] && h("p.or", {}, t("or_choose")), ...others, more];
  }
  const buttons = wallets.map(wallet_button), usable = wallets.filter(it => it.up).map(it => it.name);
  const other_apps = link.scan.filter(name => !usable.includes(name) && !name.startsWith(page.device));
  const by_scan = ui.error == "no_bridge" ? link.scan : IN_WALLET ? [] : other_apps;
  if (usable.length || by_scan.length) {
    const scan = by_scan.length ? [usable[0] && h("p.or", {}, t("or")), ...in_app(by_scan)] : [];
    return [!IN_WALLET && usable[0] && h("h2.choose", {}, t("choose")), ...buttons, ...scan, expiry];
  }
  // A printed code can be scanned again, but a link may have been tapped in a chat.
  const other = page.again ? "use_other" : "use_other_outside";
  const advice = IN_WALLET && !buttons[0] && link.h5 ? "use_browser" : other_apps.length ? other : buttons[0] ? "no_wallet" : "no_route";
  return [...buttons, notice("advice", t(advice, apps(other_apps)))];
}

function waiting_panel() {
  const { offer, own, wallet = "" } = link;
  const app = apps([wallet]);
  if (ui.asking) return [
    ...heading("ask_restart"),
    h("button.primary." + wallet, { id: "keep", onclick: () => (change({ asking: "" }), open_wallet()) }, t("keep")),
    h("button.quiet", { id: "proceed", onclick: abandon }, t("restart")),
  ];
  const has_failed = ["declined", "no_bridge"].includes(ui.error), blocks = blocks_link(wallet);
  const has_others = [...link.scan, ...link.wallets.map(it => it.name)].some(it => it != wallet);
  // Waiting for the same wallet's next order is worse than continuing this one.
  const restart = (!blocks || has_others || !offer || has_failed)
    && h("button.quiet", { id: "change", onclick: blocks ? () => change({ asking: "restart" }) : abandon }, t(IN_WALLET || !own || !has_others ? "restart" : "change"));
  if (!offer) return [badge("spin"), ...heading(own ? "starting" : "elsewhere"), restart];
  if (offer.kind == "qr") {
    const card = h("div.offer." + wallet, {}, h("b", {}, mark(wallet), t(wallet)), qr_code("offer.svg?" + link.try));
    return [...heading("scan", app), card, countdown("expires"), restart];
  }
  const resume = h("button.primary." + wallet, { id: "resume", onclick: open_wallet }, t(has_failed ? "retry" : "resume", app));
  if (has_failed) return [resume, restart, ...(link.scan.length ? in_app(link.scan) : [])];
  return [badge("spin"), ...heading("waiting", app), resume, restart, countdown("expires")];
}

/** The text and the icon of a paid link. Only a new, unrefunded payment that this page made or saw looks like success. */
function outcome() {
  const { receipt } = link;
  if (!receipt) return ui.saw_payment ? ["received", "check"] : ["paid_elsewhere", "card"];
  if (receipt.refunding) return ["refund_open", "refund"];
  if (receipt.refunded) return [receipt.refunded == link.amount ? "refund_full" : "refund_part", "refund"];
  return receipt.is_recent ? ["paid", "check"] : ["paid_earlier", "clock"];
}

/** @param {Receipt} receipt */
const receipt_table = ({ transaction_id, refunded, refunding }) => table(
  [t("amount"), money(link.amount)],
  [t("refunded"), refunded && money(refunded)],
  [t("refunding"), refunding && money(refunding)],
  [t("store"), page.again && page.subject],
  [t("paid_at"), date_time(link.paid_ms)],
  [t("transaction"), transaction_id],
);

/** @param {string} state @returns {Child[]} */
function final_panel(state) {
  const [text, symbol] = state == "paid" ? outcome()
    : [state == "expired" && page.again ? "timed_out" : state, { expired: "clock", cancelled: "stop", revoked: "stop" }[state] || "alert"];
  const can_retry = ["busy", "unavailable", "suspended"].includes(state) || (!link && page.again);
  return [
    badge(symbol),
    ...heading(text),
    IS_OUTAGE && h("p", {}, page.again ? t("outage").split("|")[0] : t("outage").replace("|", " ")),
    link && link.receipt && receipt_table(link.receipt),
    page.return_url && h("a.primary", { id: "return", href: page.return_url }, t("back", page.merchant)),
    can_retry && h(page.return_url ? "a.quiet" : "a.primary", { href: page.again || "" }, t("retry")),
    link && !can_retry && state != "revoked" && new_payment(),
  ];
}

/** @param {string} state */
function panel(state) {
  if (state == "open") return [...previous_notices(), ...(ui.asking ? question_panel(ui.asking) : open_panel())];
  if (!IN_PROGRESS.includes(state)) return final_panel(state);
  if (link.cancelled) return final_panel("cancelled");
  if (ui.confirmed) return [badge("spin"), ...heading("confirming")];
  if (state == "waiting") return waiting_panel();
  return [badge("spin"), ...heading(state), ui.overdue ? notice("overdue", t("overdue")) : countdown("wait"), new_payment()];
}

/** @param {string} key */
function error_notice(key) {
  const max = page.max_amount || "";
  const example = max.includes(".") ? "12.50" : "12";
  const value = { amount_too_large: money(max), amount_currency: link.currency }[key] || (key.startsWith("amount") ? example : ui.detail);
  const text = t(key, value.replace(/\|/g, " ")).split("|").pop();
  return h("div.notice", { id: "error", role: "alert" }, icon("alert"), ui.offline ? `${text} ${t("outage").replace("|", " ")}` : text);
}

const footer = () => [
  t("powered"),
  h("button.quiet", { id: "language", onclick: switch_language }, t("language")),
  page.icp && h("a", { id: "icp", href: "https://beian.miit.gov.cn/", target: "_blank", rel: "noopener" }, page.icp),
];
