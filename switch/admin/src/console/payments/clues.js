// Reads what a payer remembers, such as "25.80 at about 14:30" or "昨天下午2点半 25.8元 朝阳咖啡".

import { currency_of, day_of, is_currency } from "./format.js";

/** @typedef {{ amount: string, currency: string, time: string, day: string, merchant: string }} Clues Missing ones are empty. */

const DATE = /(?<![\w-])(?:(\d{4})[-/.年](\d\d?)[-/.月]|(\d\d?)月)(\d\d?)(?![\w-])[日号]?/;
const MONTHS = "jan(?:uary)? feb(?:ruary)? mar(?:ch)? apr(?:il)? may june? july? aug(?:ust)? sep(?:t|tember)? oct(?:ober)? nov(?:ember)? dec(?:ember)?".split(" ");
/** "8 Jan 2027", as the console writes it, and "Jan 8". */
const ENGLISH_DATES = [String.raw`(?<day>\d\d?)(?:st|nd|rd|th)? (?<month>${MONTHS.join("|")})`, String.raw`(?<month>${MONTHS.join("|")}) (?<day>\d\d?)(?:st|nd|rd|th)?`]
  .map(it => new RegExp(String.raw`(?<![\w.,:-])${it}(?:,? (?<year>20\d\d))?(?![\w:-]|[.,]\d)`, "i"));
const TIME = /(凌晨|早上|上午|中午|下午|傍晚|晚上|夜里|半夜)?\s*(?<![\w.:-])(\d\d?)(?::(\d\d)(?::\d\d)?|点(?!点)(?:(半)|(\d\d?)(?![\d.元块])分?)?|(?=\s*[ap]m\b))(?:\s*([ap])m\b)?/i;
const NUMBER = String.raw`(?<![\w.-])(?<amount>\d{1,9}(?:,\d\d?|(?:,\d{3})*(?:\.\d{1,4})?))(?![\w.-]|,\d)`;
/** From the surest to the least sure, because a merchant's name may have digits too. */
const AMOUNTS = [
  String.raw`(?<symbol>(?:\b[a-z]{1,3})?\p{Sc})\s*${NUMBER}元?`, String.raw`${NUMBER}\s*(?<symbol>\p{Sc}|[港美欧日]?元|港[币幣]|円|块钱?|yuan|cny|rmb)`,
  String.raw`(?=[\d,]+\.|\d+,\d\d?\b)${NUMBER}`, String.raw`${NUMBER}(?!\p{L})`,
].map(it => new RegExp(it, "iu"));
/** "25块8" is 25.80, but the digit in "25元3号店" belongs to a name. */
const SPOKEN_AMOUNT = /(?<![\w.])(\d+)[块元](\d)(?:[毛角](?:(\d)分?)?)?钱?(?=$|[\s,?。的]|左右)/;
/** A provider's ID may end in letters. */
const MARKED_SUFFIX = /(?:尾号:?\s*|\.{3})(\w{4})(?!\w)/;
const FILLER = /^(?:\s|[,~?。]|(?:at|about|around|on|paid)\b|大约|大概|左右|前后|付了|的)+|(?:\s|[,~?。]|\b(?:at|about|around|on|paid)|大约|大概|左右|前后|付了|的)+$/gi;

const two = (/** @type {string | number} */ value) => `${value}`.padStart(2, "0");

/** "晚上12点半" is half past midnight, after the evening that it names. @param {string[]} match Of `TIME`. */
const is_after_midnight = ([, period, hour]) => /晚上|夜/.test(period) && +hour % 12 < 5;

/** @param {string[]} match Of `TIME`. */
function time_of(match) {
  const [, period, hour, minute, half, chinese_minute, meridiem] = match;
  if (!hour) return "";
  const is_am = /^(a|凌晨)$/i.test(meridiem ?? period) || is_after_midnight(match);
  const is_pm = !is_am && (/^(p|下午|傍晚|晚上|夜里|半夜)$/i.test(meridiem ?? period) || (period === "中午" && +hour < 3));
  return `${two(is_pm ? +hour % 12 + 12 : is_am ? +hour % 12 : hour)}:${two(minute ?? chinese_minute ?? (half ? 30 : 0))}`;
}

/** A day without a year is the latest such day. @param {string[]} match Of `DATE`. @param {string} today */
function date_of([, year, month, month_alone, day], today) {
  if (!day) return "";
  const rest = `${two(month ?? month_alone)}-${two(day)}`;
  return `${year ?? +today.slice(0, 4) - Number(rest > today.slice(5))}-${rest}`;
}

/** Rewrites the days that `DATE` and `TIME` do not know. @param {string} text */
function with_plain_days(text) {
  const match = ENGLISH_DATES.map(it => it.exec(text)).find(Boolean), { day, month, year } = match?.groups ?? {};
  const number = 1 + MONTHS.findIndex(it => new RegExp(it, "i").test(month));
  return (match ? text.replace(match[0], ` ${year ? `${year}年` : ""}${number}月${day}日 `) : text).replace(/([昨今])([晚早])上?/, "$1天$2上");
}

/** Whether a word may be an ID, which a search must never ignore. The digit in "3号桌" is none. @param {string} word */
export const is_id = word => /[\d_|*]/.test(word) && /[\w|*-]{3}|[a-z]\d|^[\w|*-]+$/i.test(word);

/** Nothing, if the text may be an ID. @param {string} typed @returns {Clues | undefined} */
export function read_clues(typed, now_ms = Date.now()) {
  let text = with_plain_days(typed.normalize("NFKC")).replace(/(?<=\d)。(?=\d)/, ".").replace(/\.$/, "").replace(SPOKEN_AMOUNT, "$1.$2$3元");
  if (/^[\w|*-]+$/.test(text)) return undefined;
  const take = (/** @type {RegExp | undefined} */ pattern) => {
    const match = pattern?.exec(text);
    if (pattern) text = text.replace(pattern, " ");
    return match ?? [];
  };
  const [suffix = ""] = take(MARKED_SUFFIX);
  const today = day_of(now_ms), days_ago = [/\btoday\b|今天/i, /\byesterday\b|昨天/i, /前天/].findIndex(it => take(it).length);
  const named_day = days_ago < 0 ? date_of(take(DATE), today) : day_of(now_ms, days_ago), clock = take(TIME), time = time_of(clock);
  const code = text.match(/(?<=\d\s*)[A-Z]{3}(?![\w-])|(?<![\w-])[A-Z]{3}(?=\s+\d)/g)?.find(is_currency) ?? "";
  text = text.replace(code, " ");
  const form = AMOUNTS.find(it => it.test(text)), { amount = "", symbol = "" } = form?.exec(text)?.groups ?? {};
  take(form);
  if (!suffix && !time && !(amount && (code || symbol || named_day || /\.|,\d\d?$/.test(amount)))) return undefined;
  // Allow for a payer who rounds up.
  const is_ahead = (/** @type {string} */ day) => Date.parse(`${day}T${time}`) > now_ms + 1_800_000;
  const noon = Date.parse(`${named_day}T12:00`), morning_after = noon && is_after_midnight(clock) ? day_of(noon, -1) : "";
  const day = morning_after && !is_ahead(morning_after) ? morning_after : named_day || (time && day_of(now_ms, Number(is_ahead(today))));
  return { amount, currency: code || currency_of(symbol), time, day, merchant: text.replace(FILLER, "") + suffix };
}

/** Splits off the four digits that a shopkeeper reads out, as in "望京店 尾号0427". @param {string} text */
export function read_suffix(text) {
  const plain = text.normalize("NFKC"), marked = MARKED_SUFFIX.exec(plain), match = marked ?? /(?<![\w|*.-])(\d{4})$|^(\d{4})\s/.exec(plain);
  // A long ID may be written in groups of four.
  if (!match || /^\d+\s[\d\s]+$/.test(plain)) return { id_suffix: "", name: text };
  return { id_suffix: match[1] ?? match[2], name: plain.replace(match[0], "").trim(), is_marked: !!marked };
}
