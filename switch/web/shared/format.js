// Amounts, numbers and times as people read and type them.

import { Failure } from "./api.js";
import { IS_CHINESE, t } from "./language.js";

/** @typedef {number | bigint} Minor An amount in minor units. */

const CURRENCIES = await (await fetch(new URL("currencies.json", import.meta.url))).json();
/** The decimals of each currency by ISO 4217. @type {Map<string, number>} */
const DECIMALS = new Map(Object.entries(CURRENCIES.decimals));
/** The codes that each symbol can mean, separated by spaces. @type {Map<string, string>} */
const SYMBOLS = new Map(CURRENCIES.symbols);
const AMOUNT_MAX = 1e15;
/** The sites give this maximum to a collection code that names none, in minor units. */
const CODE_MAXIMUM = 500_000;
const LOCALE = IS_CHINESE ? "zh-CN" : "en-GB";
const GROUPED = new Intl.NumberFormat("en");
const TIME = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const MINUTE = new Intl.DateTimeFormat("en-GB", { timeStyle: "short" });
const DAY = new Intl.DateTimeFormat(LOCALE, { day: "numeric", month: "short" });
const DATE = new Intl.DateTimeFormat(LOCALE, { dateStyle: "medium" });
const BEFORE_TIME = IS_CHINESE ? " " : ", ";
/** What is counted, in the plural. `#` is the number. */
const COUNTED = {
  second: t("# seconds"), minute: t("# minutes"), hour: t("# hours"), day: t("# days"),
  payment: t("# payments"), refund: t("# refunds"), record: t("# records"), merchant: t("# merchants"),
  row: t("# rows"), difference: t("# differences"),
};

export const ZONE = DATE.resolvedOptions().timeZone;

/** @param {string} code */
export const is_currency = code => DECIMALS.has(code);
/** @param {number | bigint} value */
export const number = value => GROUPED.format(value);
/** @param {number | bigint} how_many @param {keyof typeof COUNTED} noun */
export const count = (how_many, noun) => COUNTED[noun].replace("#", number(how_many)).replace(/^(1 \w+)s$/, "$1");
/** @param {number} share From 0 to 1. */
export const percent = share => `${(100 * share).toFixed(1)}\u00a0%`;
/** @param {string} text */
export const capital = text => text.charAt(0).toUpperCase() + text.slice(1);
/** Ends a text with a full stop. @param {string} text */
export const ended = text => (/[.!?。？]$/.test(text) ? text : `${text}${IS_CHINESE && /\p{sc=Han}/u.test(text) ? "。" : "."}`);
/** @param {string} text */
export const sentence = text => ended(capital(text));

/**
 * An amount without its currency: `1,234.50`. Floating point never touches it.
 * @param {Minor} minor @param {string} currency @param {(whole: bigint) => string} group
 */
export function decimal(minor, currency, group = number) {
  const decimals = DECIMALS.get(currency) ?? 0, unit = 10n ** BigInt(decimals);
  const size = minor < 0 ? -BigInt(minor) : BigInt(minor);
  const fraction = decimals ? `.${`${size % unit}`.padStart(decimals, "0")}` : "";
  return `${minor < 0 ? "-" : ""}${group(size / unit)}${fraction}`;
}

/** @param {Minor} minor @param {string} currency */
export const money = (minor, currency) =>
  (DECIMALS.has(currency) ? `${decimal(minor, currency)}\u00a0${currency}` : t("{amount} minor units of {currency}", { amount: number(minor), currency }));

/** Converts what Chinese keyboards type. Full NFKC would read `5²` as 52. @param {string} typed */
const narrow = typed => typed.replace(/[！-～￥]/g, wide => wide.normalize("NFKC")).replaceAll("。", ".");

/** A typed number in ASCII, without thousands separators. Any other comma stays. @param {string} typed */
export function ungrouped(typed) {
  const text = narrow(typed);
  return /^[1-9]\d{0,2}(,\d{3})+(\.\d*)?$/.test(text) ? text.replaceAll(",", "") : text;
}

/** The currencies that a symbol or a code can mean. @param {string} typed */
function currencies_of(typed) {
  const symbol = typed.toUpperCase();
  return SYMBOLS.get(symbol)?.split(" ") ?? [symbol].filter(is_currency);
}

/** The currency of a symbol or a code, or nothing if it can mean several. @param {string} symbol */
export const currency_of = symbol => (currencies_of(symbol).length === 1 ? currencies_of(symbol)[0] : "");

/** @param {string} currency */
const example_in = currency => (currency ? decimal(1250 * 10 ** (DECIMALS.get(currency) ?? 0), currency, String) : "1250.00");

/**
 * Splits a typed amount into its parts. The checkout's `amount.rs` does so for payers, and both are tested with `amounts.tsv`.
 * @param {string} typed @param {string} currency May be empty.
 */
function read_amount(typed, currency, field = "amount") {
  const [, before = "", digits = "", after = ""] = /^([^\d.,]*)([\d.,]+)([^\d.,]*)$/.exec(narrow(typed)) ?? [];
  const symbols = [before.trim(), after.trim()].filter(Boolean), example = example_in(currency);
  const [whole, fraction = "", ...more] = ungrouped(digits).replace(/^(\d*),(\d\d?)$/, "$1.$2").split(".");
  if (!/\d/.test(digits) || more.length || symbols.some(it => !currencies_of(it).length)) {
    throw new Failure("input", t("Enter an amount like {example}", { example })).at(field);
  }
  // With three decimals, the comma in `1,250` could be a decimal point.
  if ((whole + fraction).includes(",") || ((DECIMALS.get(currency) ?? 0) >= 3 && /^\d+,\d{3}$/.test(digits))) {
    throw new Failure("input", t("The comma is unclear. Enter an amount like {example}", { example })).at(field);
  }
  return { symbols, whole: whole || "0", fraction };
}

/** The minor units of an amount that somebody typed. Nothing is rounded. @param {string} text @param {string} currency @param {string} field Where its errors stand. */
export function parse_amount(text, currency, field = "amount") {
  const decimals = DECIMALS.get(currency);
  if (decimals === undefined) {
    throw new Failure("input", currency ? t("Unknown currency {currency}. Use a code such as CNY", { currency }) : t("Enter the amount's currency")).at("currency");
  }
  const { symbols, whole, fraction } = read_amount(text, currency, field), symbol = symbols.find(it => !currencies_of(it).includes(currency));
  if (symbol) throw new Failure("input", t("“{symbol}” is another currency. Enter the amount in {currency}", { symbol, currency })).at(field);
  if (fraction.length > decimals) {
    throw new Failure("input", t("Too many decimals for {currency}. Enter an amount like {example}", { currency, example: example_in(currency) })).at(field);
  }
  const minor = Number(whole + fraction.padEnd(decimals, "0"));
  if (minor > AMOUNT_MAX) throw new Failure("input", t("The maximum amount is {amount}", { amount: money(AMOUNT_MAX, currency) })).at(field);
  return minor;
}

/** The books' filter for a typed amount. One that names no currency is searched in each. @param {string} text @param {string} chosen A currency. */
export function amount_filter(text, chosen = "") {
  const { symbols, whole, fraction } = read_amount(text, chosen), currency = chosen || symbols.map(currency_of).find(Boolean);
  if (currency) return { currency, amount_min: parse_amount(text, currency), amount_max: parse_amount(text, currency) };
  if (whole.length > 15 || fraction.length > 4) throw new Failure("input", t("Enter an amount like {example}", { example: example_in("") }));
  return { amount_decimal: fraction ? `${whole}.${fraction}` : whole };
}

/** The label of a collection code's maximum. @param {string} currency */
export const maximum_label = currency =>
  (is_currency(currency) ? t("Maximum ({amount} if empty)", { amount: money(CODE_MAXIMUM, currency) }) : t("Maximum (optional)"));

/** A local day as `2026-12-17`. @param {number} at_ms @param {number} days_before */
export function day_of(at_ms, days_before = 0) {
  const at = new Date(at_ms);
  return new Date(Date.UTC(at.getFullYear(), at.getMonth(), at.getDate() - days_before)).toISOString().slice(0, 10);
}

/** @param {number} at_ms */
export const date = at_ms => DATE.format(at_ms);
/** @param {string} day As `2026-12-17`. */
export function day_text(day) {
  const noon = new Date(`${day}T12:00`).getTime();
  return Number.isNaN(noon) ? day : date(noon);
}
/** A day without its year. @param {string} day As `2026-12-17`. */
export const short_day = day => (IS_CHINESE ? day.slice(5) : DAY.format(new Date(`${day}T12:00`)));
/** A time that can be read on paper, anywhere and years later. @param {number} at_ms */
export const timestamp = at_ms => `${day_of(at_ms)} ${TIME.format(at_ms)} UTC${offset_text(-new Date(at_ms).getTimezoneOffset())}`;
/** The day before a time, with the year unless it is this one. @param {number} at_ms */
const day_prefix = at_ms => (new Date(at_ms).getFullYear() === new Date().getFullYear() ? DAY : DATE).format(at_ms) + BEFORE_TIME;
/** Day and time. @param {number} at_ms */
export const moment = at_ms => day_prefix(at_ms) + TIME.format(at_ms);
/** The time, with its day unless that is today. @param {number} at_ms */
export const clock = at_ms => (day_of(at_ms) === day_of(Date.now()) ? TIME.format(at_ms) : moment(at_ms));
/** As `clock`, without seconds. @param {number} at_ms */
export const minute = at_ms => `${day_of(at_ms) === day_of(Date.now()) ? "" : day_prefix(at_ms)}${MINUTE.format(at_ms)}`;

/** An offset from UTC as `+08:00`. @param {number} minutes */
export function offset_text(minutes) {
  const two = (/** @type {number} */ value) => `${Math.floor(value)}`.padStart(2, "0");
  return `${minutes < 0 ? "-" : "+"}${two(Math.abs(minutes) / 60)}:${two(Math.abs(minutes) % 60)}`;
}

/** This browser's offset from UTC on a day. @param {string} day */
export const offset_on = day => offset_text(-(new Date(`${day}T12:00`).getTimezoneOffset() || 0));

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 120) return count(Math.round(seconds), "second");
  if (seconds < 2 * 3600) return count(Math.round(seconds / 60), "minute");
  return seconds < 48 * 3600 ? count(Math.round(seconds / 3600), "hour") : count(Math.round(seconds / 86_400), "day");
}

/** @param {number | null | undefined} value Milliseconds. */
export const ms = value =>
  value == null ? "–" : value < 10 ? `${value.toFixed(1)} ms` : value < 1000 ? `${Math.round(value)} ms` : `${+(value / 1000).toFixed(1)} s`;
