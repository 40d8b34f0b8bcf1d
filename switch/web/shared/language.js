// The page's language. English texts are the keys of the Chinese ones.

import { browser_storage, reload } from "./browser.js";

const KEPT = "payswitch.language";

/** Fixed until the page reloads, so modules may translate their tables as they load. */
export const IS_CHINESE = /^zh\b/i.test(browser_storage.get(KEPT) ?? navigator.language);
const chinese = IS_CHINESE ? await import("./zh.js") : undefined;
document.documentElement.lang = IS_CHINESE ? "zh-CN" : "en";

export function switch_language() {
  browser_storage.set(KEPT, IS_CHINESE ? "en" : "zh");
  reload();
}

/** @param {string} text @param {Record<string, unknown>} values */
const fill = (text, values) => text.split(/\{(\w+)\}/).map((part, at) => (at % 2 ? values[part] : part));

/**
 * Translates a text and fills in its `{names}`, whose values may be markup.
 * The text must be a literal in double quotes, where a test finds it.
 * @param {string} text @param {Record<string, unknown>} values
 */
export const rich = (text, values) => fill(chinese?.TEXTS[text] ?? text, values);

/** As `rich`, for plain text. @param {string} text @param {Record<string, string | number | undefined>} values */
export const t = (text, values = {}) => fill(chinese?.TEXTS[text] ?? text, values).join("");

/**
 * The translation of something that the site describes in English and names by a code.
 * It is empty in English, and for a code that a later version adds.
 * @param {string} code Such as `alarm.DiskFull`. @param {Record<string, string | number | undefined>} values
 */
export const by_code = (code, values = {}) => fill(chinese?.CODES[code] ?? "", values).join("");
