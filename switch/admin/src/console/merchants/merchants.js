// The list of merchants.

import { html, nothing } from "./lit-html.js";
import { policy_card } from "./accounts.js";
import { address } from "./address.js";
import { get, may_change, watch } from "./api.js";
import { count, minute, money, number } from "./format.js";
import { t } from "./language.js";
import { remember } from "./names.js";
import { create_merchant } from "./onboarding.js";
import { aside, empty, field, filter_form, heading, loaded, merchant_link, select, state, table } from "./parts.js";
import { STATES, set_name } from "./words.js";

const PAGE_LINES = 50;

/** @param {Merchant} merchant */
const used_today = ({ today }) => (today.some(({ used }) => used)
  ? today.map(({ used, daily_cap, currency }) => html`<div>${money(used, currency)}${aside(daily_cap && t("of {cap}", { cap: money(daily_cap, currency) }))}</div>`) : "–");

/** @param {Merchant[]} merchants */
const merchant_table = merchants => table([
  { name: t("Merchant"), cell: ({ id }) => merchant_link(id) },
  { name: t("Status"), cell: ({ status }) => state(status) },
  { name: t("Provider accounts"), cell: ({ accounts }) => accounts.map(({ service }) => set_name(service)).join(", ") || "–", kind: "more" },
  { name: t("Payments per minute"), cell: ({ limits, later }) => html`${number(limits.pay_per_minute)}${aside(later && t("limits changed until {time}", { time: minute(later[0].from_ms) }))}`, kind: "n more" },
  { name: t("Accepted today"), cell: used_today, kind: "n" },
], merchants);

/** @param {Visit} visit @returns {Page} */
export function open({ query, signal }) {
  const { part, status, after } = query;
  /** @type {Watched<{ merchants: Merchant[], total: number, next?: string, utc_offset?: string }>} */
  const list = watch(signal, async () => {
    const page = await get("/v1/merchants", { q: part, status, after, limit: PAGE_LINES }, signal);
    page.merchants.forEach(remember);
    return page;
  }, () => 10_000);
  /** @type {[string, string][]} */
  const statuses = ["active", "limited", "suspended", "dormant"].map(code => [code, STATES[code][0]]);
  const none = () => (part || status || after ? empty(t("No merchant matches"), html`<a href=${address("merchants")}>${t("Show all")}</a>`)
    : empty(t("There are no merchants yet"), t("An operator can create the first one here.")));
  const policy = policy_card(signal);
  const create = html`<button class="main" @click=${() => create_merchant(list.reload, list.value?.utc_offset)}>${t("New merchant")}</button>`;
  const view = () => html`${heading(t("Merchants"), may_change() ? create : nothing)}
    ${filter_form("merchants", html`
      ${field(t("Name, ID or account"), "part", { value: part })}${select(t("Status"), "status", [["", t("Any")], ...statuses], status)}<button>${t("Search")}</button>`)}
    ${loaded(list, ({ merchants, total, next }) => html`<section class="card" aria-label=${t("Merchants")}>${merchants.length ? merchant_table(merchants) : none()}
      <div class="foot"><small>${next || after ? t("{shown} of {total}", { shown: number(merchants.length), total: count(total, "merchant") }) : count(total, "merchant")}</small><div class="actions">
        ${after ? html`<a class="button" href=${address("merchants", { part, status })}>${t("First page")}</a>` : nothing}
        ${next ? html`<a class="button" href=${address("merchants", { part, status, after: next })}>${t("Next page")}</a>` : nothing}</div></div></section>`)}${policy()}`;
  return { title: t("Merchants"), view };
}
