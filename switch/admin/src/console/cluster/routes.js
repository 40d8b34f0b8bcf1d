// The rules that choose a channel, where payments really went, and the drain of a channel.

import { html, nothing } from "./lit-html.js";
import { address, go, submitted } from "./address.js";
import { get, may_change, post, watch } from "./api.js";
import { last_currency } from "./books.js";
import { ask } from "./dialog.js";
import { ZONE, clock, duration, minute, number, parse_amount, percent, sentence, money } from "./format.js";
import { t } from "./language.js";
import { channel_name } from "./live.js";
import { merchant_field, merchant_label } from "./names.js";
import { aside, badge, card, field, heading, loaded, meter, notice, select, silent_sites, succeeded, table } from "./parts.js";
import { METHODS, SCENES, word } from "./words.js";

/**
 * @typedef {{ index: number | null, methods: string[], scenes: string[], currencies: string[], merchants: string[],
 *   amount_min: number, amount_max: number, any_wallet: boolean, channels: { number: number, weight: number, share: number, why?: string }[] }} Rule
 * @typedef {{ operator: string, since_ms: number, until_ms?: number }} Drain
 * @typedef {{ owner: string, id: string, blocked: boolean, good_needed: number, trial_in: number }} Breaker
 * @typedef {{ approved: number, finished: number }} Approvals
 * @typedef {{ number: number, name: string, health: string, down_at: number[], drained?: Drain, maintenance?: Drain[],
 *   recent: Approvals, hour_before: Approvals, share: number, last_of: (number | null)[],
 *   breakers?: { site: number, open: Breaker[], unlisted: number }[] }} Channel
 * @typedef {{ site: number, seconds: number, rules: Rule[], channels: Channel[], other_routes: number[], silent: { site: number }[] }} Routes
 * @typedef {{ rule: number | null, refused: string | null, field: string | null,
 *   channels: { name: string, share: number, why: string | null, field: string | null, breaker?: Breaker }[] }} Route
 */

/** Why a payment passes a channel over. @type {Record<string, string>} */
const PASSED = {
  unwanted: t("The payment does not allow this wallet"),
  other_payer: t("The barcode belongs to another wallet"),
  other_wallet: t("The payment is bound to another wallet"),
  no_account: t("The merchant has no account at this provider"),
  payer_unknown: t("The provider requires the payer's ID"),
  unfit: t("The provider does not support this payment"),
  full: t("Too many requests in flight"),
  unhealthy: t("The channel is unavailable"),
  unsupported: t("Operation not supported"),
  no_trace: t("No trace number (STAN) is available"),
  handover: t("A leader change is in progress"),
};
const NAMED_MAX = 5;

/** @param {number | null} index */
const rule_name = index => (index == null ? t("the default route") : t("rule {number}", { number: index + 1 }));

/** The payments that a rule takes. @param {Rule} rule */
function matches({ index, methods, scenes, currencies, merchants, amount_min, amount_max }) {
  const amount = (/** @type {number} */ minor) => (currencies.length === 1 ? money(minor, currencies[0]) : t("{amount} minor units", { amount: number(minor) }));
  const rest = merchants.length - NAMED_MAX;
  const parts = [
    methods.map(code => word(code, METHODS)).join(t(" or ")),
    scenes.map(code => word(code, SCENES)).join(t(" or ")),
    currencies.join(t(" or ")),
    amount_min && t("from {amount}", { amount: amount(amount_min) }),
    amount_max && t("up to {amount}", { amount: amount(amount_max) }),
    merchants.length && t("merchant {ids}", { ids: merchants.slice(0, NAMED_MAX).map(merchant_label).join(", ") }) + (rest > 0 ? ` ${t("and {rest} more", { rest: number(rest) })}` : ""),
  ];
  return parts.filter(Boolean).join(" · ") || (index == null ? t("All other payments") : t("All payments"));
}

/** @param {Channel} channel */
function health({ health, down_at, drained, breakers }) {
  const link = health === "up" ? nothing : health === "down" ? badge(t("Down"), "bad") : badge(t("Down at site {sites}", { sites: down_at.join(", ") }), "bad");
  return html`${link} ${drained ? badge(t("Drained"), "wait") : breakers ? badge(t("Breaker open"), "wait") : health === "up" ? badge(t("Up"), "good") : nothing}`;
}

/** @param {Drain} [drain] */
const endless = drain => (drain?.until_ms ? undefined : drain);

/** @param {number} channel @param {boolean} drained @param {{ since_ms: number, until_ms: number }[]} [windows] */
async function send(channel, drained, windows) {
  const { done } = await post("/v1/channel/drain", { channel, drained, windows });
  const name = channel_name(channel), drain_text = drained ? t("Drained channel {name}", { name }) : t("Undrained channel {name}", { name });
  const periods = windows?.map(it => `${drained ? t("Maintenance") : t("Cancel maintenance")}: ${name}, ${minute(it.since_ms)} – ${minute(it.until_ms)}`);
  // No page shows a channel's number.
  return succeeded(done.replace(`channel ${channel} `, () => `channel ${name} `), periods ?? drain_text);
}

/** @param {Channel} channel @param {() => void} after */
const windows = ({ number, name, maintenance }, after) => maintenance?.map(({ since_ms, until_ms = 0 }) => {
  const text = `${t("Maintenance")} ${minute(since_ms)} – ${minute(until_ms)}`, action = t("Cancel maintenance");
  const cancel = () => ask({ title: `${name}: ${text}`, action, run: () => send(number, false, [{ since_ms, until_ms }]), after });
  return aside(html`${text} ${may_change() ? html`<button @click=${cancel}>${action}</button>` : nothing}`);
});

/** @param {Routes} routes @param {Channel} channel @param {() => void} after */
function drain({ rules, channels }, { number, name, drained, last_of }, after) {
  const was_drained = endless(drained);
  const effect = (/** @type {Rule} */ rule) => {
    const others = channels.filter(it => it.number !== number && !it.drained && it.health !== "down" && rule.channels.some(of => of.number === it.number));
    const left = last_of.includes(rule.index) ? html`<b class="bad">${t("no channel is left, so they are rejected.")}</b>`
      : t("routed to {others}. Payments that require {name} are rejected.", { others: others.map(it => it.name).join(t(" or ")), name });
    return html`<li><b>${matches(rule)}</b> (${rule_name(rule.index)}): ${left}</li>`;
  };
  ask({
    title: was_drained ? t("Undrain channel {name}?", { name }) : t("Drain channel {name}?", { name }),
    body: ({ from }) => (was_drained ? html`<p>${t("The channel immediately receives new payments again, at every site.")}</p>
      ${was_drained.operator === "payswitch recover" ? html`<p><b>${t("It has been on hold since a restore.")}</b> ${t("In a restore window, use payswitch admin restore finish instead. Otherwise reconcile first: a lost payment or refund that is retried moves money twice.")}</p>` : nothing}`
      : html`<p>${t("The channel receives no new payments until it is undrained. Open payments and refunds are not affected.")}</p>
        <ul>${rules.filter(rule => rule.channels.some(of => of.number === number)).map(effect)}</ul>
        <p>${t("To drain it only for maintenance, enter the times ({zone}).", { zone: ZONE })}</p>
        ${field(t("Starts (now if empty)"), "from", { type: "datetime-local" })}${field(t("Ends"), "until", { type: "datetime-local", required: !!from })}`),
    action: was_drained ? t("Undrain {name}", { name }) : t("Drain {name}", { name }),
    is_grave: !was_drained,
    run: ({ from, until }) => send(number, !was_drained, from || until ? [{ since_ms: from ? Date.parse(from) : Date.now(), until_ms: Date.parse(until) }] : undefined),
    after,
  });
}

/** @param {Routes} routes @param {() => void} after */
function channel_table(routes, after) {
  const approved = (/** @type {Approvals} */ { approved, finished }) => (finished ? percent(approved / finished) : "–");
  const control = (/** @type {Channel} */ channel) => {
    const verb = endless(channel.drained) ? t("Undrain") : t("Drain");
    return html`<button aria-label="${verb} ${channel.name}" @click=${() => drain(routes, channel, after)}>${verb}</button>`;
  };
  return table([
    { name: t("Channel"), cell: it => it.name },
    { name: t("State"), cell: it => html`${health(it)}${aside(it.drained && t("by {operator} since {time}", { operator: it.drained.operator, time: clock(it.drained.since_ms) }))}${windows(it, after)}` },
    { name: t("Traffic"), cell: it => meter(it.share), kind: "more fill" },
    { name: t("Share"), cell: it => percent(it.share), kind: "n" },
    { name: t("Attempts"), cell: it => number(it.recent.finished), kind: "n more" },
    { name: t("Approved"), cell: it => approved(it.recent), kind: "n more" },
    { name: t("Approved, previous hour"), cell: it => approved(it.hour_before), kind: "n more" },
    ...(may_change() ? [{ name: "", cell: control, kind: "n" }] : []),
  ], routes.channels);
}

/** @param {Breaker} breaker */
const breaker_cause = ({ blocked }) => (blocked ? t("The provider rejects the account") : t("Charges fail or are slow"));

/** @param {Channel} channel */
function breaker_card({ number: channel_id, name, breakers }) {
  if (!breakers) return nothing;
  const rest = breakers.reduce((sum, it) => sum + it.unlisted, 0);
  const whose = (/** @type {Breaker} */ { owner, id }) => (owner === "merchant" ? merchant_label(id) : owner === "account" ? `${t("Account")} ${id}` : t("The whole channel"));
  return card(t("Open breakers of {name}", { name }), html`<p class="soft">${t("These payments prefer other channels. To close the breakers now, run payswitch admin channel undrain {id}.", { id: channel_id })}</p>${table([
    { name: t("Applies to"), cell: it => html`${whose(it)}${aside(t("Site {site}", { site: it.site }))}` },
    { name: t("Reason"), cell: breaker_cause },
    { name: t("Good charges needed"), cell: it => it.good_needed, kind: "n" },
    { name: t("Payments until a trial"), cell: it => it.trial_in, kind: "n more" },
  ], breakers.flatMap(({ site, open }) => open.map(it => ({ ...it, site }))))}${rest ? aside(t("and {rest} more", { rest: number(rest) })) : nothing}`);
}

/** @param {Routes} routes */
function rule_list({ rules, channels }) {
  const share = (/** @type {Rule["channels"][0]} */ { number, share, why }) => {
    const channel = channels.find(it => it.number === number), is_out = channel && (channel.drained || channel.health !== "up");
    return html`<span>${channel?.name ?? channel_name(number)} ${is_out || channel?.breakers ? health(channel) : nothing}</span>${meter(share)}<span class="n">${share || why || is_out ? percent(share) : t("Standby")}</span>`;
  };
  return html`<p class="soft">${t("The first matching rule applies. Percentages are for payments that all of its channels support.")}
      ${t("Barcode payments go to the issuing wallet, even if it is on standby.")}</p>
    <ol class="items">${rules.map(rule => html`<li class="rule"><div><h3>${matches(rule)}</h3>
      ${aside(sentence(`${rule_name(rule.index)}${rule.any_wallet ? t(". QR orders can use any of its wallets") : ""}`))}</div>
      <div class="shares">${rule.channels.length ? rule.channels.map(share) : html`<span>${t("Rejected with NO_ROUTE")}</span>`}</div></li>`)}</ol>`;
}

/** @param {Route} route */
function way({ rule, channels, refused, field }) {
  const takers = channels.filter(({ share }) => share).map(({ name }) => name);
  const told = refused ? notice("bad", t("Under {rule}, it would be rejected with {refused}{field}.", { rule: rule_name(rule), refused, field: field ? t(" (field {field})", { field }) : "" }))
    : notice("good", t("Under {rule}, it would go to {channels}.", { rule: rule_name(rule), channels: takers.join(t(" or ")) }));
  return html`${told}${table([
    { name: t("Channel"), cell: it => it.name },
    { name: t("Probability"), cell: it => percent(it.share), kind: "n" },
    { name: t("Reason for skipping"), cell: it => (it.breaker ? breaker_cause(it.breaker) : it.why ? `${word(it.why, PASSED)}${it.field ? ` (${it.field})` : ""}` : "") },
  ], channels)}`;
}

/** @param {Query} query @param {string} [last_sale] Its currency. */
const question = (query, last_sale) => html`<p class="soft">${t("This creates no payment and ignores the merchant's limits.")}</p>
  <form class="filters" @submit=${submitted(values => go(address("routes", values)))}><div class="fields">
    ${merchant_field(query.mch, { required: true })}
    ${select(t("Method"), "method", Object.entries(METHODS), query.method)}${select(t("Scene"), "scene", Object.entries(SCENES), query.scene)}
    ${field(t("Amount"), "amount", { value: query.amount ?? "10", required: true, mode: "decimal" })}
    ${field(t("Currency"), "currency", { value: query.currency ?? (last_sale || "CNY"), required: true })}
    ${field(t("Barcode prefix"), "payer", { value: query.payer, hint: t("such as 13"), max: 6 })}
    ${field(t("Wallets allowed"), "wallets", { value: query.wallets, hint: t("Any") })}</div>
    <div class="actions"><button>${t("Preview route")}</button></div></form>`;

/** @param {Visit} visit @returns {Page} */
export function open({ query, signal }) {
  /** @type {Watched<Routes>} */
  const routes = watch(signal, () => get("/v1/routes", {}, signal), () => 2000);
  const { mch, method, scene, payer, wallets } = query, currency = query.currency?.toUpperCase() ?? "";
  const last_sale = watch(signal, () => last_currency(mch ?? "", signal));
  /** @type {Watched<Route> | undefined} */
  const route = !mch ? undefined
    : watch(signal, async () => post("/v1/route", { mch, method, scene, payer, wallets, currency, amount: parse_amount(query.amount ?? "", currency) }), () => 2000);
  const view = () => html`${heading(t("Routes"))}<p class="lead">${t("To take a provider offline, drain its channels. Payments are then routed to the remaining channels.")}</p>
    ${loaded(routes, all => html`${silent_sites(all.silent, t("Its payments are not included."))}
      ${all.other_routes.length ? notice("wait", t("Showing the rules of site {site}. Site {others} has different rules. Compare the configuration files and reload.", { site: all.site, others: all.other_routes.join(", ") })) : nothing}
      ${card(t("Channels"), channel_table(all, routes.reload), html`<small>${t("last {span}", { span: duration(all.seconds) })}</small>`)}
      ${all.channels.map(breaker_card)}${card(t("Rules"), rule_list(all))}`)}
    ${card(t("Where would this payment go?"), html`${question(query, last_sale.value)}<div id="way" class="stack">${route ? loaded(route, way) : nothing}</div>`)}`;
  let is_shown = !route;
  const drawn = () => {
    if (is_shown || !(routes.value || routes.failure) || !(route?.value || route?.failure)) return;
    is_shown = true;
    document.getElementById("way")?.scrollIntoView({ block: "nearest" });
  };
  return { title: t("Routes"), view, drawn };
}
