// The dialog of every change: it asks, says what will happen, and then what did.
// It keeps what it was opened for, however the list behind it moves.

import { html, nothing, render } from "./lit-html.js";
import { values_of } from "./address.js";
import { Failure } from "./api.js";
import { t } from "./language.js";
import { explained } from "./parts.js";
import { check_fields, clear_problem, notice, show_problem } from "./widgets.js";

/** @typedef {[tone: Tone, text: unknown, details?: unknown]} Outcome */
/**
 * @typedef {object} Question
 * @property {string} title
 * @property {(values: Query) => unknown} [body] Explanations and fields.
 * @property {(values: Query) => Promise<unknown>} [preview] What will happen. It is shown before the change can be made.
 * @property {string} action The text of the button that makes the change.
 * @property {boolean} [is_grave] The change stops something.
 * @property {(values: Query) => Promise<Outcome>} run Makes the change, and tells what happened.
 * @property {() => void} [after] Called after each try.
 */

/** @typedef {(failure: Failure) => Promise<string>} Remedy Returns what to do next, or nothing if the failure stands. */

/** @type {Remedy | undefined} */
let remedy;

/** Names what may remove a failure's cause while its dialog stays open. @param {Remedy} attempt */
export function remedy_with(attempt) {
  remedy = attempt;
}

/** @param {string} title */
export function new_dialog(title) {
  const dialog = document.createElement("dialog");
  dialog.ariaLabel = title;
  dialog.addEventListener("close", () => dialog.remove());
  return document.body.appendChild(dialog);
}

/** @param {Question} question */
export function ask({ title, body, preview, action, is_grave, run, after }) {
  const dialog = new_dialog(title);
  /** @type {Query} */
  let values = {};
  /** @type {Outcome | undefined} */
  let outcome;
  let outlook = /** @type {unknown} */ (""), problem = /** @type {unknown} */ (""), is_busy = false, advice = "";
  const is_ready = () => !preview || outlook !== "";

  /** @param {SubmitEvent} [event] */
  async function step(event) {
    if (is_busy) return;
    /** @type {Failure | undefined} */
    let failure;
    const is_change = is_ready(), asked = values;
    [is_busy, advice, problem] = [true, "", ""];
    let is_sent = false;
    clear_problem(dialog);
    draw();
    try {
      if (event) check_fields(event);
      is_sent = is_change;
      if (is_change) outcome = await run(asked);
      else {
        const told = await preview?.(asked);
        // What was typed meanwhile needs a preview of its own.
        if (values === asked) outlook = told;
      }
    } catch (error) {
      failure = Failure.of(error);
      // The change is not resent by itself: a new login may come hours later, from another tab.
      advice = (dialog.open && await remedy?.(failure)) || "";
      const doubt = is_change && failure.is_unsure ? t("The change may have been made. Close this dialog and check before you retry.") : "";
      if (!advice) [outlook, problem] = ["", html`<span>${explained(failure)} ${doubt}</span>`];
    }
    is_busy = false;
    if (is_sent) after?.();
    draw();
    if (problem && failure && show_problem(dialog, failure.field, problem)) {
      problem = "";
      return draw();
    }
    // Away from the button, so that a second Enter confirms nothing unread.
    /** @type {HTMLElement | null} */ (dialog.querySelector(".told"))?.focus();
  }

  const edited = (/** @type {Event} */ event) => {
    [values, outlook, problem] = [values_of(event), "", ""];
    draw();
  };
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (!outlook) values = values_of(event);
    step(event);
  };
  const single = (/** @type {MouseEvent} */ event) => {
    if (event.detail > 1) event.preventDefault();
  };
  const told = (/** @type {Tone} */ tone, /** @type {unknown} */ text) => html`<div class="told" tabindex="-1">${notice(tone, text)}</div>`;
  const form = () => html`<form novalidate @input=${edited} @submit=${submit}>${body?.(values)}
    ${outlook ? told("info", html`<span><b>${t("What will happen")}</b><br>${outlook}</span>`) : nothing}
    ${advice ? told("wait", advice) : nothing}
    ${problem ? told("bad", problem) : nothing}
    <div class="actions"><button type="button" ?disabled=${is_busy && is_ready()} @click=${() => dialog.close()}>${t("Cancel")}</button>
      <button class=${is_grave && is_ready() ? "grave" : "main"} aria-busy=${is_busy} @click=${single}>${is_busy ? t("Wait…") : is_ready() ? action : t("Review")}</button></div></form>`;
  const result = (/** @type {Outcome} */ [tone, text, details]) =>
    html`${told(tone, text)}${details}<form method="dialog"><div class="actions"><button class="main" @click=${single}>${t("Close")}</button></div></form>`;
  const draw = () => render(html`<h2>${title}</h2>${outcome ? result(outcome) : form()}`, dialog);

  draw();
  dialog.showModal();
  // Typing replaces a proposed value, such as the full amount of a refund.
  if (document.activeElement instanceof HTMLInputElement) document.activeElement.select();
  if (preview && !body?.(values)) step();
  return dialog;
}
