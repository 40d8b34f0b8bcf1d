// CSV files for Excel.

const FORMULA = /^[\s"]*[=+\-@＝＋－＠]/;
/** A spreadsheet that splits at semicolons or tabs ignores our quotes, and begins a cell after each. */
const CELL_START = /[;\t\r\n]/g;
const MONTH = /(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*/i;
/** What Excel would convert: it drops leading zeros, keeps 15 digits, and reads `MAR1` as a date. */
const CONVERTED = /^(?=\D*\d)[\d\s\p{Sc}.,:/%()e+年月日时分秒-]+([ap]m)?$|^(true|false)$/iu;

/** A cell that stays text, with an apostrophe where it needs one. @param {string} text */
export function text_cell(text = "") {
  const mark = (/** @type {number} */ at) => (FORMULA.test(text.slice(at)) ? "'" : "");
  const safe = mark(0) + text.replace(CELL_START, (separator, at) => separator + mark(at + 1));
  const needs_mark = text.startsWith("'") || /^[\t\r\n]/.test(safe) || CONVERTED.test(safe.normalize("NFKC").trim().replace(MONTH, ""));
  return `"${needs_mark ? "'" : ""}${safe.replaceAll('"', '""')}"`;
}

/** Excel recognises UTF-8 only by its byte order mark. @param {unknown[][]} rows Numbers, and the results of `text_cell`. */
export const csv_file = rows => new Blob(["\ufeff", rows.map(cells => `${cells.join(",")}\r\n`).join("")], { type: "text/csv" });
