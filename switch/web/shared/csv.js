// CSV files for Excel.

import { decimal } from "./format.js";
import { t } from "./language.js";

/**
 * @typedef {{ day: string, source: string }} Bill `source` names the wallet or the account.
 * @typedef {Bill & { currency: string, payments: number, paid: number, refunds: number, refunded: number, discounts?: number | null, fees?: number, net?: number,
 *   note?: string }} StatementRow
 */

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

/**
 * A merchant's statement. It has a row for each bill, and none for the total, so that columns can be summed.
 * @param {string[]} headings @param {string} mch @param {StatementRow[]} rows @param {Bill[]} gaps The bills that are missing or not final.
 */
export function statement_file(headings, mch, rows, gaps) {
  const is_same = (/** @type {Bill} */ a, /** @type {Bill} */ b) => a.day === b.day && a.source === b.source;
  const start = (/** @type {Bill} */ { day, source }) => [day, text_cell(mch), text_cell(source)];
  const warning = t("The bill is missing or not final");
  const billed = rows.map(row => {
    const major = (/** @type {number | null | undefined} */ minor) => (minor == null ? "" : decimal(minor, row.currency, String));
    const note = gaps.some(it => is_same(it, row)) ? warning : row.note;
    return [...start(row), row.currency, row.payments, major(row.paid), row.refunds, ...[row.refunded, row.discounts, row.fees, row.net].map(major), note ? text_cell(note) : ""];
  });
  const missing = gaps.filter(it => !rows.some(row => is_same(it, row)));
  return csv_file([headings.map(it => text_cell(it)), ...billed, ...missing.map(it => [...start(it), ...Array(8).fill(""), text_cell(warning)])]);
}
