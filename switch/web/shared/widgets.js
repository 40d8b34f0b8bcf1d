// The small parts that the console and the portal are made of.

import { html, nothing, render } from "./lit-html.js";
import { values_of } from "./address.js";
import { Failure } from "./api.js";
import { copy } from "./browser.js";
import { is_currency } from "./format.js";
import { t } from "./language.js";

/** @typedef {"good" | "bad" | "wait" | "info" | "soft"} Tone */
/**
 * `kind` has the cell's classes: `n` aligns figures, and a narrow window drops `more`.
 * @template T
 * @typedef {{ name: string, cell: (row: T) => unknown, kind?: string }} Column
 */

/** @param {unknown} text @param {Tone} tone */
export const badge = (text, tone) => html`<span class="badge ${tone}">${text}</span>`;
/** What somebody wrote. It cannot turn the direction of the text around it. @param {string} text */
export const written = text => html`<bdi>${text}</bdi>`;
/** A second line in small print. @param {unknown} text */
export const aside = text => (text ? html`<small class="aside">${text}</small>` : nothing);
/** @param {number} share From 0 to 1. @param {Tone} tone */
export const meter = (share, tone = "info") =>
  html`<span class="meter ${tone}" aria-hidden="true"><span .style=${`width: ${100 * Math.min(1, share)}%`}></span></span>`;

/** @param {Tone} tone @param {unknown} content */
export const notice = (tone, content) => html`<div class="notice ${tone}" role=${tone === "bad" ? "alert" : "status"}>${content}</div>`;
/** @param {unknown} title @param {unknown} advice */
export const empty = (title, advice) => html`<div class="empty"><b>${title}</b><p>${advice}</p></div>`;
/** @param {unknown} title @param {unknown} actions */
export const heading = (title, actions = nothing) => html`<div class="heading"><h1>${title}</h1><div class="actions">${actions}</div></div>`;
/** @param {string} title @param {unknown} content @param {unknown} actions */
export const card = (title, content, actions = nothing) =>
  html`<section class="card" aria-label=${title}><div class="heading"><h2>${title}</h2><div class="actions">${actions}</div></div>${content}</section>`;

/** @param {unknown[]} entries List items. */
export const items = entries => html`<ul class="items">${entries}</ul>`;
export const print_button = () => html`<button class="main" @click=${() => print()}>${t("Print")}</button>`;

/** @param {string} label @param {string} text What it copies. @param {string} [name] For screen readers. */
export function copy_button(label, text, name = label) {
  // The button changes its own text, because a redraw does not reach a dialog's outcome.
  const click = async (/** @type {Event} */ event) => {
    const button = /** @type {HTMLElement} */ (event.currentTarget);
    button.textContent = await copy(text, button) ? t("Copied") : t("Could not copy");
    setTimeout(() => (button.textContent = label), 1500);
  };
  return html`<button type="button" class="quiet" aria-label=${name} @click=${click} .textContent=${label}></button>`;
}

/** Names with their values. Those without a value are left out. @param {[unknown, unknown][]} pairs */
export const facts = pairs => html`<dl>${pairs.map(([name, value]) => (value ? html`<dt>${name}</dt><dd>${value}</dd>` : nothing))}</dl>`;

/**
 * @template T
 * @param {Column<T>[]} columns @param {T[]} rows @param {T} [total] The last line.
 */
export function table(columns, rows, total) {
  const line = (/** @type {T} */ row) => html`<tr>${columns.map(({ cell, kind }) => html`<td class=${kind ?? ""}>${cell(row)}</td>`)}</tr>`;
  return html`<div class="table"><table>
    <thead><tr>${columns.map(({ name, kind }) => html`<th scope="col" class=${kind ?? ""}>${name}</th>`)}</tr></thead>
    <tbody>${rows.map(line)}</tbody>${total ? html`<tfoot>${line(total)}</tfoot>` : nothing}</table></div>`;
}

/** @typedef {(value: string, values: Query) => unknown} Check Throws a `Failure` for a field's value, which is not empty. */
/** @typedef {HTMLInputElement & { check?: Check }} Field */

/** @type {Check} */
function check_currency(currency) {
  if (is_currency(currency.toUpperCase())) return;
  throw new Failure("input", t("Unknown currency {currency}. Use a code such as CNY", { currency }));
}

/** Throws the first field's failure. The browser's own messages would be in its language, not the page's. @param {Event} event */
export function check_fields(event) {
  const values = values_of(event), { elements } = /** @type {HTMLFormElement} */ (event.currentTarget);
  for (const { name, type, validity, willValidate, check } of /** @type {Field[]} */ ([...elements])) {
    if (!willValidate) continue;
    const problem = validity.valueMissing ? (type === "checkbox" ? t("Tick this box to continue.") : t("This is required."))
      : validity.typeMismatch && type === "url" ? t("Enter a whole address, beginning with https://") : validity.valid ? "" : t("This is incomplete or not valid.");
    if (problem) throw new Failure("input", problem).at(name);
    try {
      if (values[name]) check?.(values[name], values);
    } catch (error) {
      const failure = Failure.of(error);
      throw failure.at(failure.field in values ? failure.field : name);
    }
  }
}

/** @param {Element} form */
export function clear_problem(form) {
  form.querySelector(".problem")?.remove();
  form.querySelector("[aria-invalid]")?.removeAttribute("aria-invalid");
}

/** Shows a problem under a field until the next edit. Returns false if there is no such field. @param {Element} form @param {string} name @param {unknown} text */
export function show_problem(form, name, text) {
  const input = [.../** @type {NodeListOf<HTMLInputElement>} */ (form.querySelectorAll("label [name]"))].filter(it => it.name === name).pop();
  if (!input) return false;
  clear_problem(form);
  const note = Object.assign(document.createElement("small"), { className: "problem", role: "alert" });
  render(text, note);
  // A choice's label is a row, and stands among its alternatives.
  (input.closest(".choice") ?? input).after(note);
  input.setAttribute("aria-invalid", "true");
  for (const folded of form.querySelectorAll("details")) if (folded.contains(input)) folded.open = true;
  input.focus();
  form.addEventListener("input", () => clear_problem(form), { once: true });
  return true;
}

/** The handler of a `novalidate` form outside a dialog, which takes its values once they pass their checks. @param {(values: Query) => unknown} take */
export const checked = take => (/** @type {SubmitEvent} */ event) => {
  event.preventDefault();
  try {
    check_fields(event);
  } catch (error) {
    const { field, message } = Failure.of(error);
    if (show_problem(/** @type {Element} */ (event.currentTarget), field, message)) return;
  }
  take(values_of(event));
};

/**
 * A text field. `value` is only its default, so a redraw never touches what somebody types.
 * @param {string} label @param {string} name
 * @param {{ value?: string, type?: string, hint?: string, required?: boolean, max?: number, mode?: string, check?: Check }} options
 */
export const field = (label, name, { value = "", type = "text", hint, required, max, mode, check } = {}) => html`<label>${label}
  <input name=${name} type=${type} value=${value} placeholder=${hint ?? nothing} ?required=${required} maxlength=${max ?? nothing}
    .check=${check ?? (/^currency\d*$/.test(name) ? check_currency : undefined)} inputmode=${mode ?? nothing} autocomplete="off" autocapitalize="off" spellcheck="false"></label>`;

/** @param {string} label @param {string} name @param {[string, string][]} options Values with their texts. @param {string} [chosen] */
export function select(label, name, options, chosen) {
  // An address may name what the list lacks, and the filter holds all the same.
  const all = !chosen || options.some(([value]) => value === chosen) ? options : [...options, [chosen, chosen]];
  return html`<label>${label}<select name=${name}>
    ${all.map(([value, text]) => html`<option value=${value} ?selected=${value === chosen}>${text}</option>`)}</select></label>`;
}

/** Links of which one is chosen. @param {string} label @param {[text: string, to: string, is_chosen: boolean][]} links */
export const tabs = (label, links) => html`<div class="tabs" role="group" aria-label=${label}>
  ${links.map(([text, to, is_chosen]) => html`<a href=${to} aria-current=${is_chosen ? "true" : nothing}>${text}</a>`)}</div>`;

/** @param {Blob} blob @param {string} name Ignored if the blob is a file, which has its own. */
export function save_file(blob, name) {
  const href = URL.createObjectURL(blob);
  Object.assign(document.createElement("a"), { href, download: blob instanceof File ? blob.name : name }).click();
  // The browser reads it after the click has returned.
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
