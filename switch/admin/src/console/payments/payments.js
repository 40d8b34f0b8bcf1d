// The books' list of payments and refunds.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { site_now } from "./api.js";
import { OPEN, as_of_text, file_name, filters, gaps, offset_of, paged, parameters, require_applied, span_text } from "./books.js";
import { payments_file } from "./export.js";
import { count, decimal, moment } from "./format.js";
import { t } from "./language.js";
import { channel_name } from "./live.js";
import { merchant_label } from "./names.js";
import { Download, aside, empty, heading, loaded, merchant_link, order_link, refresh_button, table, time, written } from "./parts.js";
import { listed_state, with_refunds } from "./refunded.js";
import { KINDS, METHODS, ORIGINS, REASONS, is_sharing, word } from "./words.js";

/** @import { Column } from "./parts.js" */
/**
 * @typedef {{ kind: string, at?: number, created_at: number, mch_id: string, out_trade_no: string, out_refund_no?: string, origin?: string,
 *   state: string, reason: string, method: string, scene: string, currency: string, amount: number, moved: number, channel?: number,
 *   transaction_id: string, net: number, refunded?: number, account?: string, charge_no?: string, refund_no?: string, channel_ref?: string,
 *   capture_ref?: string, receiver?: string, refund_reason?: string, tags: Record<string, string> | null }} Line
 */

/** The tags that a line has room for. */
const TAGS_SHOWN = 2;
/** The checkout adds these for its own use. */
const INTERNAL_TAGS = ["appid", "checkout", "code", "wallets"];

/** What moved, or else what was asked. Money that goes back is negative. @param {Line} line */
function amount({ kind, amount, moved, currency }) {
  if (kind === "finish") return "–";
  const sign = kind === "payment" || is_sharing(kind) ? 1 : -1;
  return html`<b class=${moved ? "" : "soft"}>${decimal(sign * (moved || amount), currency)}</b> <small>${currency}</small>
    ${aside(moved && moved !== amount ? t("{amount} requested", { amount: decimal(amount, currency) }) : "")}`;
}

/** @param {Line} line */
function tags({ tags }) {
  const { store, ...others } = tags ?? {};
  const all = Object.entries(others).filter(([name]) => !(others.checkout && INTERNAL_TAGS.includes(name))), rest = all.length - TAGS_SHOWN;
  return html`${store ? html`<div class="store">${written(store)}</div>` : nothing}
    ${all.slice(0, TAGS_SHOWN).map(([name, value]) => html`<span class="tag" tabindex="-1" title="${name}: ${value}">${written(name)}: ${written(value)}</span>`)}
    ${rest > 0 ? html`<small>${t("and {rest} more", { rest })}</small>` : nothing}`;
}

/** @param {Line} line */
const order = line => html`${order_link(line)}
  ${aside(line.kind === "payment" ? "" : `${line.origin ? word(line.origin, ORIGINS) : word(line.kind, KINDS)} ${line.out_refund_no ?? ""}`)}
  <small class="aside less">${written([merchant_label(line.mch_id), line.tags?.store].filter(Boolean).join(" · "))}, ${time(line.at ?? line.created_at)}</small>`;

/** @param {string} time_heading @returns {Column<Line>[]} */
export const columns = time_heading => [
  { name: t("Amount"), cell: amount, kind: "n" },
  { name: t("State"), cell: line => html`${listed_state(line)}<small class="aside more">${word(line.reason, REASONS)}</small>`, kind: "whole" },
  { name: t("Order ID"), cell: order, kind: "order" },
  { name: t("Merchant"), cell: line => merchant_link(line.mch_id), kind: "more" },
  { name: t("Method"), cell: line => word(line.method, METHODS), kind: "more whole" },
  { name: t("Channel"), cell: line => (line.channel ? channel_name(line.channel) : "–"), kind: "more whole" },
  { name: t("Store and tags"), cell: tags, kind: "more" },
  { name: time_heading, cell: line => time(line.at ?? line.created_at), kind: "n more" },
];

/** @param {Visit} visit @returns {Page} */
export function open({ query, signal }) {
  const asked_ms = site_now(), is_open = OPEN.includes(query.state), download = new Download();
  /** @type {ReturnType<typeof paged<Line>>} */
  const { watched, more } = paged(signal, "lines", () => parameters(query), with_refunds);
  const csv = async () => {
    require_applied();
    return payments_file(query);
  };
  const none = (/** @type {number | undefined} */ back_to) => (back_to
    ? empty(t("Nothing matches back to {time}", { time: moment(back_to) }), t("Select “Show older” to continue the search."))
    : empty(is_open ? t("No matching open payments {span}", { span: span_text(query) }) : t("No matching finished payments {span}", { span: span_text(query) }),
      t("Choose other days, or clear the filters. The search field finds a payment by any of its IDs, however old.")));
  const view = () => html`${heading(t("Payments"), html`${refresh_button()}
      <a class="button" href=${address("totals", { ...query, state: "", amount: "", time: "" })}>${t("Totals")}</a>
      ${download.button(t("Save as CSV"), file_name("payments", query), csv)}`)}
    ${filters("payments", query)}${download.notice()}
    ${loaded(watched, list => html`${gaps(list, asked_ms)}<section class="card" aria-label=${t("Payments")}>
      ${list.rows.length ? table(columns(is_open ? t("Accepted") : t("Finished")), list.rows) : none(list.next ? list.searched_back_to : undefined)}
      <div class="foot"><small>${t("{records} {span} (UTC{offset}){as_of}.", {
        records: list.next ? t("The newest {records}", { records: count(list.rows.length, "record") }) : count(list.rows.length, "record"),
        span: span_text(query), offset: offset_of(query), as_of: as_of_text(list.as_of) })}</small>${more()}</div></section>`)}`;
  return { title: t("Payments"), view };
}
