// What the pages of the books share: the filters, and lists that come in pages.

import { html, nothing } from "./lit-html.js";
import { address, go } from "./address.js";
import { Failure, get, watch } from "./api.js";
import { amount_filter, clock, day_of, day_text, offset_on, parse_amount } from "./format.js";
import { t } from "./language.js";
import { channels } from "./live.js";
import { merchant_field } from "./names.js";
import { checked, field, notice, select, tabs, zone_field } from "./parts.js";
import { redraw } from "./redraw.js";
import { KINDS, METHODS, SCENES, STATES } from "./words.js";

/** @import { Parameters, Query } from "./address.js" */

/** States that are not final. The books list them whatever their age. */
export const OPEN = ["open", "PROCESSING", "WAIT_PAYER", "MANUAL"];
/** The books also take `+8`, `+0800`, and names such as `UTC`. */
const OTHER_ZONES = /^([+-]\d\d?(:?\d\d)?|[a-z][\w/+-]*)$/i;
/** The filters behind "More filters". */
const RARE = ["kind", "method", "scene", "currency", "moved_min", "moved_max", "amount_min", "amount_max", "account", "id_suffix", "utc_offset"];
/** Read once: fields that moved would lose what was typed. */
const IS_NARROW = matchMedia("(max-width: 600px)").matches;
/** How far a remembered time may be off. */
const ABOUT_MS = 1_800_000;
const PAGE_LINES = 50;
/** A list stops searching after so many answers, until somebody asks for more. */
const ANSWERS_MAX = 10;
/** Books that are further behind say so aloud. */
const LATE_MS = 60_000;

const days_ago = (/** @type {number} */ days) => day_of(Date.now(), days);

/** The first and last day of a view: seven days, unless its address says otherwise. @param {Query} query */
export function span({ from, to, state, time }) {
  if (time) return { from: from || to || days_ago(0), to: to || from || days_ago(0) };
  if (OPEN.includes(state)) return { from, to };
  const last = to || days_ago(0), end = new Date(`${last}T12:00`).getTime();
  return { from: from || (Number.isNaN(end) ? last : day_of(end, 6)), to: last };
}

/** @param {Query} query */
export function span_text(query) {
  const { from, to } = span(query);
  if (query.time) return t("within 30 minutes of {time} on {day}", { time: query.time, day: day_text(to) });
  if (!from || !to) return from ? t("from {first}", { first: day_text(from) }) : to ? t("until {last}", { last: day_text(to) }) : t("on any day");
  return from === to ? t("on {day}", { day: day_text(from) }) : t("from {first} to {last}", { first: day_text(from), last: day_text(to) });
}

/** The end of a sentence about how recent the books are. @param {number | undefined} as_of */
export const as_of_text = as_of => (as_of ? t(", as of {time}", { time: clock(as_of) }) : "");

/** The offset from UTC by which a view's days begin. @param {Query} query */
export const offset_of = query => query.utc_offset || offset_on(span(query).to || days_ago(0));

/** The hour around a view's time. The site applies the time zone. @param {Query} query */
function around(query) {
  const { from, to } = span(query), at_ms = Date.parse(`${to}T${query.time.normalize("NFKC").padStart(5, "0")}Z`);
  if (from !== to) throw new Failure("input", t("To search by time, choose a single day")).at("time");
  if (Number.isNaN(at_ms)) throw new Failure("input", t("Enter a valid day, and a time like 14:30")).at("time");
  const local = (/** @type {number} */ ms) => new Date(ms).toISOString().slice(0, 16);
  return { from: local(at_ms - ABOUT_MS), to: local(at_ms + ABOUT_MS + 60_000) };
}

/** The books' parameters for a view's address. @param {Query} query @returns {Parameters} */
export function parameters(query) {
  const { mch, kind, state, channel, account, method, scene, id_suffix, tag, tag_value } = query;
  const currency = query.currency?.toUpperCase() ?? "";
  if (!tag !== !tag_value) throw new Failure("input", t("To filter by tag, enter both its name and its value")).at(tag ? "tag_value" : "tag");
  const [amount_min, amount_max, moved_min, moved_max] = ["amount_min", "amount_max", "moved_min", "moved_max"]
    .map(name => query[name] && parse_amount(query[name], currency, name));
  const exact = query.amount ? amount_filter(query.amount, currency) : {};
  const tagged = tag ? { [`tag.${tag}`]: tag_value } : {};
  return { ...(query.time ? around(query) : span(query)), utc_offset: offset_of(query), mch, kind, state, channel, account, method, scene, currency, id_suffix,
    amount_min, amount_max, moved_min, moved_max, ...exact, ...tagged };
}

/** The currency of a merchant's last sale, or of anybody's. Empty if the books have none. @param {string} mch @param {AbortSignal} signal @returns {Promise<string>} */
export const last_currency = (mch, signal) =>
  get("/v1/books/lines", { mch, state: "PAID", from: days_ago(90), limit: 1 }, signal).then(({ lines }) => lines[0]?.currency ?? "", () => "");

/** A name for a file of a view. @param {string} what @param {Query} query */
export function file_name(what, query) {
  const { from, to } = span(query);
  return `${[what, query.mch, query.tag, query.tag_value, from, to !== from && to].filter(Boolean).join("_")}.csv`;
}

/** Refuses a file while the form shows other filters than the view has: all shops' figures would pass for one's. */
export function require_applied() {
  const inputs = document.querySelector(".filters")?.querySelectorAll("input") ?? [];
  if ([...inputs].some(({ value, defaultValue }) => value.trim() !== defaultValue.trim())) {
    throw new Failure("input", t("You have changed the filters: press “Apply” first"));
  }
}

/** @param {string} page @param {Query} query */
function days(page, query) {
  const { from, to } = span(query);
  /** @type {[string, number, number][]} */
  const spans = [[t("Today"), 0, 0], [t("Yesterday"), 1, 1], [t("Last 7 days"), 6, 0], [t("Last 30 days"), 29, 0]];
  const is_open = OPEN.includes(query.state), finished = { ...query, state: is_open ? "" : query.state };
  /** @type {[string, string, boolean][]} */
  const links = spans.map(([text, first, last]) =>
    [text, address(page, { ...finished, from: days_ago(first), to: days_ago(last) }), !is_open && from === days_ago(first) && to === days_ago(last)]);
  if (page === "payments") links.push([t("Not finished"), address(page, { ...query, from: "", to: "", state: "open" }), is_open]);
  return tabs(t("Days"), links);
}

/** The form of the filters. @param {"payments" | "totals"} page @param {Query} query */
export function filters(page, query) {
  const text = (/** @type {string} */ label, /** @type {string} */ name, hint = "") =>
    field(label, name, { value: query[name], hint, check: name === "currency" ? undefined : (_, values) => parameters(values) });
  const any = (/** @type {string} */ label, /** @type {string} */ name, /** @type {[string, string][]} */ options) =>
    select(label, name, [["", t("Any")], ...options], query[name]);
  /** @type {[string, string][]} */
  const states = ["PAID", "FAILED", "CLOSED", "SUCCESS"].map(code => [code, STATES[code][0]]);
  const shown = span(query), is_filtered = Object.keys(query).some(name => name !== "by");
  const apply = (/** @type {Query} */ values) => {
    // Days that nobody chose stay out of the address: it then shows the last seven on any day.
    const is_default = !query.from && !query.to && values.from === shown.from && values.to === shown.to;
    go(address(page, { by: query.by, ...values, ...(is_default ? { from: "", to: "" } : {}) }));
  };
  const chosen = (/** @type {Event} */ { target }) => target instanceof HTMLSelectElement && target.form?.requestSubmit();
  const common = html`${field(t("From"), "from", { value: shown.from, type: "date" })}${field(t("To"), "to", { value: shown.to, type: "date" })}
    ${merchant_field(query.mch)}
    ${page === "payments" ? html`${text(t("Order amount"), "amount", t("such as 25.80"))}${text(t("At about"), "time", t("such as 14:30"))}` : nothing}
    ${page === "payments" ? select(t("State"), "state", [["", t("Any finished")], ...states, ["open", t("Not finished")]], query.state) : nothing}
    ${any(t("Channel"), "channel", channels().map(({ number, name }) => [`${number}`, name]))}
    ${text(t("Tag"), "tag", t("such as store"))}${text(t("Tag value"), "tag_value")}`;
  const rare = html`${any(t("Kind"), "kind", Object.entries(KINDS))}${any(t("Method"), "method", Object.entries(METHODS))}
    ${any(t("Scene"), "scene", Object.entries(SCENES))}
    ${text(t("Currency"), "currency", t("such as CNY"))}${text(t("Actual amount from"), "moved_min")}${text(t("Actual amount up to"), "moved_max")}
    ${text(t("Requested from"), "amount_min")}${text(t("Requested up to"), "amount_max")}
    ${text(t("Account at the provider"), "account")}${text(t("ID ends in"), "id_suffix")}${zone_field({ value: query.utc_offset, hint: offset_of(query) }, OTHER_ZONES)}`;
  // On a telephone the form would fill the first screen.
  const hides_a_filter = Object.keys(query).some(name => (IS_NARROW ? !["by", "from", "to"].includes(name) : RARE.includes(name)));
  return html`${days(page, query)}<form novalidate class="card filters" aria-label=${t("Filters")} @submit=${checked(apply)} @change=${chosen}>
    ${IS_NARROW ? nothing : html`<div class="fields">${common}</div>`}
    <details ?open=${hides_a_filter}><summary>${IS_NARROW ? t("Filters") : t("More filters")}</summary>
      <div class="fields">${IS_NARROW ? common : nothing}${rare}</div></details>
    <div class="actions"><button>${t("Apply")}</button></div>
    ${is_filtered ? html`<a href=${address(page, { by: query.by })}>${t("Clear filters")}</a>` : nothing}</form>`;
}

/** Says what an answer of the books may lack. @param {{ as_of?: number, tags_missing?: boolean, deleted_before?: number }} answer @param {number} asked_ms */
export const gaps = ({ as_of, tags_missing, deleted_before }, asked_ms) => html`
  ${deleted_before ? notice("wait", t("Records before {time} have been deleted.", { time: clock(deleted_before) })) : nothing}
  ${!as_of || asked_ms - as_of > LATE_MS ? notice("wait", t("The books are behind, so {what} may be missing. You can still search by ID.",
    { what: as_of ? t("payments that finished after {time}", { time: clock(as_of) }) : t("some payments") })) : nothing}
  ${tags_missing ? notice("wait", t("Some payments' tags are unknown. Tag filters skip those payments.")) : nothing}`;

/**
 * A list of the books, newest first. An answer may be short or empty: only one without `next` ends the list.
 * @template T
 * @param {AbortSignal} signal @param {"lines" | "changes"} what @param {() => Parameters} asked
 * @param {(rows: T[]) => Promise<T[]>} complete Adds what the books do not have.
 */
export function paged(signal, what, asked, complete = async rows => rows) {
  /** @type {{ rows: T[], next?: string, as_of?: number, tags_missing?: boolean, deleted_before?: number, searched_back_to?: number }} */
  let list = { rows: [] };
  let is_busy = false;
  async function load() {
    is_busy = true;
    redraw();
    try {
      const wanted = list.rows.length + PAGE_LINES;
      for (let answers = 0; answers < ANSWERS_MAX; answers++) {
        const page = await get(`/v1/books/${what}`, { ...asked(), limit: wanted - list.rows.length, after: list.next }, signal);
        const [rows, tags_missing] = [[...list.rows, ...await complete(page[what])], list.tags_missing || page.tags_missing];
        list = { rows, next: page.next, as_of: list.as_of ?? page.as_of, tags_missing, deleted_before: page.deleted_before, searched_back_to: page.searched_back_to };
        if (!list.next || rows.length >= wanted) break;
      }
      return list;
    } finally {
      is_busy = false;
    }
  }
  const watched = watch(signal, load);
  const more = () => (list.next ? html`<button aria-busy=${is_busy} @click=${() => is_busy || watched.reload()}>${is_busy ? t("Loading…") : t("Show older")}</button>` : nothing);
  return { watched, more };
}
