// One merchant: its status, its limits beside today's use, and the changes of both.

import { html, nothing } from "./lit-html.js";
import { accounts_card } from "./accounts.js";
import { address } from "./address.js";
import { agreements_card } from "./agreements.js";
import { Failure, get, may_change, post, watch } from "./api.js";
import { last_currency } from "./books.js";
import { codes_card } from "./codes.js";
import { ask } from "./dialog.js";
import { count, minute, moment, money, number, parse_amount, percent, sentence, ungrouped } from "./format.js";
import { by_code, rich, t } from "./language.js";
import { links_card } from "./links.js";
import { merchant_label, remember } from "./names.js";
import { aside, card, change_button, edited, empty, facts, field, heading, loaded, meter, notice, posted, select, state, succeeded, table, translated, written } from "./parts.js";
import { PROVIDERS } from "./providers.js";
import { external_events_card } from "./returned.js";
import { WATCHER, risk_card } from "./risk.js";
import { portal_link_card } from "./portal_link.js";
import { stores_card } from "./stores.js";
import { tokens_card } from "./tokens.js";
import { webhook_card } from "./webhook.js";
import { AMOUNTS, RATES } from "./words.js";

/**
 * @typedef {Record<string, number> & { utc_offset?: string, currency?: Record<string, Record<string, number>> }} Limits
 * @typedef {{ id: string, name?: string, external_refund_events?: boolean, without_h5?: string[], status: string, suspended?: { operator: string, note: string, since_ms: number },
 *   keys: { key_id: number, kind: string }[], gateways: string[], addresses: string[], limits: Limits,
 *   later?: { from_ms: number, limits: Limits }[], accounts: { service: string, account: string, own: boolean, rejections?: string[], lacks_v2_key?: boolean,
 *     is_global?: boolean, profile?: import("./accounts.js").Profile }[], lost_wallets?: string[], currencies?: string[], last_sale?: string,
 *   today: { currency: string, used: number, daily_cap: number }[], day_ends_ms: number }} Merchant
 * @typedef {{ key: string, currency: string }} Limit Without a currency: a rate, or an amount for all currencies that have none of their own.
 */

const NOTE_MAX = 32;
/** For how long a limit may be changed, in milliseconds. @type {[string, string][]} */
const DURATIONS = [["900000", count(15, "minute")], ["3600000", count(1, "hour")], ["14400000", count(4, "hour")],
  ["86400000", count(24, "hour")], ["604800000", count(7, "day")]];

/** @param {Limit} limit */
const limit_name = ({ key, currency }) => RATES[key] ?? (currency ? t("{limit}, in {currency}", { limit: AMOUNTS[key], currency })
  : t("{limit}, in any other currency", { limit: AMOUNTS[key] }));

/** A limit's value as text. @param {Limit} limit @param {number} value */
export function limit_text({ key, currency }, value) {
  if (key in RATES) return value ? number(value) : t("0 (forbidden)");
  return !value ? t("No limit") : currency ? money(value, currency) : t("{amount} minor units", { amount: number(value) });
}

/** @param {Limits} limits @param {Limit} limit */
const value_of = (limits, { key, currency }) => limits.currency?.[currency]?.[key] ?? limits[key];

/** @param {Merchant} merchant @param {Limit} limit @param {Query} values */
function limit_request({ id }, { key, currency }, { value, span }) {
  if (!currency && !/^\d{1,15}$/.test(ungrouped(value))) throw new Failure("input", t("Enter a whole number")).at("value");
  const wanted = currency ? parse_amount(value, currency, "value") : Number(ungrouped(value));
  return { wanted, body: { mch: id, [key]: wanted, currency: currency || undefined, for_ms: Number(span) || undefined } };
}

/** Translates the site's warning that the burst exceeds the lowest rate that a change affects. @param {Limits} limits @param {Limit} limit @param {number} wanted */
function burst_warning(limits, { key }, wanted) {
  const rates = Object.keys(RATES).filter(it => it !== "burst").map(it => limits[it]).filter(Boolean);
  const [burst, rate] = key === "burst" ? [wanted, Math.min(...rates)] : [limits.burst, wanted];
  return by_code("done.burst", { burst, rate });
}

/** @param {Merchant} merchant @param {Limit} row @param {() => void} after */
function change_limit(merchant, row, after) {
  // A currency has no row before its first payment or limit.
  const takes_currency = !(row.key in RATES || row.currency);
  const chosen = (/** @type {Query} */ { currency }) => ({ ...row, currency: currency?.toUpperCase() || row.currency });
  const current = (/** @type {Limit} */ limit) => limit_text(limit, value_of(merchant.limits, limit));
  const label = (/** @type {Limit} */ limit) => (limit.key in RATES ? t("New value") : limit.currency ? t("New value in {currency}; 0 for no limit", { currency: limit.currency })
    : t("New value in minor units, such as fen or cents; 0 for no limit"));
  const expiry = (/** @type {Query} */ values) => {
    const span = DURATIONS.find(([ms]) => ms === values.span)?.[1];
    return span ? t("After {span}, the previous limit is restored.", { span }) : t("The change does not expire.");
  };
  ask({
    title: t("Change a limit of {id}", { id: merchant_label(merchant.id) }),
    body: values => html`<p>${rich("{limit}: now {value}.", { limit: limit_name(row), value: html`<b>${current(row)}</b>` })}</p>
      ${field(label(chosen(values)), "value", { required: true, mode: "decimal" })}
      ${takes_currency ? field(t("Only in this currency (optional)"), "currency", { hint: "HKD", max: 3 }) : nothing}
      ${select(t("Valid for"), "span", [["0", t("Indefinitely")], ...DURATIONS])}`,
    preview: async values => {
      const limit = chosen(values), now = current(limit);
      const change = t("“{limit}” changes from {now} to {next} immediately.", { limit: limit_name(limit), now, next: limit_text(limit, limit_request(merchant, limit, values).wanted) });
      return `${change} ${expiry(values)}`;
    },
    action: t("Change the limit"),
    run: async values => {
      const limit = chosen(values), { wanted, body } = limit_request(merchant, limit, values), { done, warning } = await post("/v1/limit", body);
      const translation = by_code("done.limit", { mch: merchant_label(merchant.id), limit: limit_name(limit), next: limit_text(limit, wanted), expiry: expiry(values) });
      const changed = sentence(done).replace(row.key, key => `“${RATES[key] ?? AMOUNTS[key]}”`);
      return warning ? ["wait", translated(translation + burst_warning(merchant.limits, limit, wanted), `${changed} ${sentence(warning)}`)] : succeeded(changed, translation);
    },
    after,
  });
}

/** @param {Merchant} merchant @param {boolean} suspended @param {() => void} after */
function suspend({ id }, suspended, after) {
  ask({
    title: suspended ? t("Suspend merchant {id}?", { id: merchant_label(id) }) : t("Resume merchant {id}?", { id: merchant_label(id) }),
    body: () => html`<p>${suspended ? t("New payments are rejected until the merchant is resumed. Open payments and refunds are not affected.") : t("The merchant can accept payments again immediately.")}</p>
      ${field(suspended ? t("Reason or ticket number") : t("Reason (optional)"), "note", { required: suspended, max: NOTE_MAX })}`,
    action: suspended ? t("Suspend {id}", { id }) : t("Resume {id}", { id }),
    is_grave: suspended,
    run: ({ note }) => posted("/v1/merchant/suspend", { mch: id, suspended, note }, by_code(suspended ? "done.suspended" : "done.resumed", { mch: merchant_label(id) })),
    after,
  });
}

/** @param {Merchant} merchant @param {() => void} after */
function limit_table(merchant, after) {
  const { limits, later = [], today } = merchant;
  const currencies = [...new Set([...today.map(({ currency }) => currency), ...Object.keys(limits.currency ?? {})])].sort();
  const rows = [
    ...Object.keys(RATES).map(key => ({ key, currency: "" })),
    ...[...currencies, ""].flatMap(currency => Object.keys(AMOUNTS).map(key => ({ key, currency }))),
  ];
  const name = (/** @type {Limit} */ limit) => (currencies.length || limit.key in RATES ? limit_name(limit) : t("{limit}, in each currency", { limit: AMOUNTS[limit.key] }));
  const value = (/** @type {Limit} */ limit) => {
    const now = value_of(limits, limit), next = later.find(then => value_of(then.limits, limit) !== now);
    return html`${limit_text(limit, now)}${aside(next && t("until {time}, then {value}", { time: minute(next.from_ms), value: limit_text(limit, value_of(next.limits, limit)) }))}`;
  };
  const change = (/** @type {Limit} */ limit) => change_button(t("Change"), () => change_limit(merchant, limit, after), name(limit));
  return table([{ name: t("Limit"), cell: name }, { name: t("Now"), cell: value, kind: "n wraps" }, ...(may_change() ? [{ name: "", cell: change, kind: "n" }] : [])], rows);
}

/** @param {Merchant} merchant */
function use_today({ today, day_ends_ms }) {
  const line = (/** @type {Merchant["today"][0]} */ { used, daily_cap, currency }) => html`<p class="figure">${money(used, currency)}</p>
    ${daily_cap ? html`${meter(used / daily_cap, used >= 0.9 * daily_cap ? "bad" : "info")}<p>${t("{share} of the daily limit of {amount}", { share: percent(used / daily_cap), amount: money(daily_cap, currency) })}</p>` : nothing}`;
  return html`${today.length ? today.map(line) : html`<p>${t("Nothing yet.")}</p>`}
    <small>${t("Includes paid and open payments. Refunds are not deducted. Resets at {time}.", { time: minute(day_ends_ms) })}</small>`;
}

/** @param {Merchant} merchant @param {() => void} after */
const rename = ({ id, name = "" }, after) => ask({
  title: t("Rename merchant {id}", { id }),
  body: () => field(t("Name that payers see"), "name", { value: name, max: 64 }),
  action: t("Save"),
  run: values => posted("/v1/merchant/name", { mch: id, name: edited(values.name, name) }),
  after,
});

/** @param {Merchant} merchant @param {() => void} after */
function h5_card({ id: mch, without_h5 = [] }, after) {
  const help = t("The checkout offers H5 in a phone's browser. Each wallet requires a contract for it.");
  const rows = PROVIDERS.filter(it => it.has_h5).map(({ kind: wallet, name }) => ({ wallet, name: `${name} H5`, is_off: without_h5.includes(wallet) }));
  const change = (/** @type {typeof rows[0]} */ { wallet, name, is_off }) => {
    const action = is_off ? t("Enable") : t("Disable");
    const run = () => posted("/v1/merchant/h5", { mch, wallet, enabled: is_off });
    return change_button(action, () => ask({ title: name, preview: async () => help, action, run, after }), name);
  };
  return card(t("H5 payments"), table([
    { name: t("Wallet"), cell: row => row.name },
    { name: t("Status"), cell: row => (row.is_off ? t("Disabled") : t("Enabled")) },
    ...(may_change() ? [{ name: "", cell: change, kind: "n" }] : []),
  ], rows));
}

/** @param {NonNullable<Merchant["suspended"]>} suspended */
function suspension({ operator, note, since_ms }) {
  const values = { operator, time: moment(since_ms), note: written(note) };
  return notice("bad", html`<span>${operator === WATCHER ? rich("A risk rule froze it on {time}, with the note “{note}”.", values)
    : rich("{operator} suspended it on {time}, with the note “{note}”.", values)} ${t("Its new payments are rejected.")}</span>`);
}

/** @param {Merchant} merchant @param {() => void} after */
function head(merchant, after) {
  const { id, name, status, suspended } = merchant, is_stopped = !!suspended || status === "suspended";
  const links = [["payments", t("Payments")], ["totals", t("Totals")], ["statement", t("Statement")], ["changes", t("Changes")]];
  return html`${heading(html`${name ? html`${written(name)} <small>${id}</small>` : id} ${state(status)}`,
    html`${links.map(([page, text]) => html`<a class="button" href=${address(page, { mch: id })}>${text}</a>`)}
      ${change_button(t("Rename"), () => rename(merchant, after))}
      ${change_button(is_stopped ? t("Resume") : t("Suspend"), () => suspend(merchant, !is_stopped, after))}`)}
    ${suspended ? suspension(suspended) : nothing}`;
}

/** @param {Merchant} merchant */
const access = ({ keys, gateways, addresses }) => facts([
  [t("Keys"), keys.map(({ key_id, kind }) => `${key_id} (${kind})`).join(", ") || t("None")],
  [t("Gateways"), gateways.join(", ") || t("All")],
  [t("Allowed IP addresses"), addresses.join(", ") || t("All")],
]);

/** @param {Merchant} merchant */
const currencies_of = ({ currencies = [], last_sale = "" }) => ({ routed: currencies, last_sale });

/** Starts to load the cards, and returns the page's view. @param {string} mch @param {AbortSignal} signal @param {() => void} after */
function cards(mch, signal, after) {
  const [risk, tokens, webhook, stores, portal] = [risk_card, tokens_card, webhook_card, stores_card, portal_link_card].map(start => start(mch, signal));
  const accounts = accounts_card(mch, signal, after), codes = codes_card(mch, signal);
  return (/** @type {Merchant} */ merchant) => html`${head(merchant, after)}<div class="split">
    <div class="stack">${card(t("Accepted today"), use_today(merchant))}${accounts(merchant)}${tokens()}${portal()}${h5_card(merchant, after)}${agreements_card(mch)}${card(t("Access"), access(merchant))}${risk()}</div>
    <div class="stack">${webhook()}${external_events_card(merchant, after)}${links_card(mch, currencies_of(merchant))}${codes(currencies_of(merchant))}${stores()}${card(t("Limits"), limit_table(merchant, after))}</div></div>`;
}

/** @param {Visit} visit @returns {Page} */
export function open({ query: { mch = "" }, signal }) {
  /** @type {string | undefined} */
  let last_sale;
  /** @type {Watched<Merchant>} */
  const watched = watch(signal, async () => {
    const merchant = await get("/v1/merchant", { mch }, signal);
    remember(merchant);
    if (merchant.currencies?.length !== 1) last_sale ??= await last_currency(mch, signal);
    return { ...merchant, last_sale };
  }, () => 3000);
  /** Started once the merchant is known to exist. @type {ReturnType<typeof cards> | undefined} */
  let shown;
  const missing = () => html`${heading(t("Merchant"))}<div class="card">${empty(t("There is no merchant {mch}", { mch }),
    html`<a href=${address("merchants")}>${t("Browse all merchants.")}</a>`)}</div>`;
  const view = () => (watched.failure?.code === "not_found" ? missing() : loaded(watched, merchant => (shown ??= cards(mch, signal, watched.reload))(merchant)));
  return { get title() { return t("Merchant {mch}", { mch: watched.value?.name ?? mch }); }, view };
}
