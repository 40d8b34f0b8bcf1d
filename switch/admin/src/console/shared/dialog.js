// The dialog of every change: it asks, says what will happen, and then what did.
// It keeps what it was opened for, however the list behind it moves.

import { html, nothing, render } from "./lit-html.js";
import { values_of } from "./address.js";
import { Failure } from "./api.js";
import { t } from "./language.js";
import { forget_problem, login_problem, login_steps } from "./login.js";
import { explained, notice, succeeded } from "./parts.js";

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

/** @param {string} title */
function new_dialog(title) {
  const dialog = document.createElement("dialog");
  dialog.ariaLabel = title;
  dialog.addEventListener("close", () => dialog.remove());
  return document.body.appendChild(dialog);
}

/**
 * Asks for a new login above the dialog of a change, which keeps its input.
 * @returns {Promise<boolean>} Whether the same person has logged in again.
 */
function renew_login() {
  const title = t("Log in again to continue"), dialog = new_dialog(title);
  const closed = new AbortController(), { signal } = closed;
  const draw = () => render(html`<h2>${title}</h2><p>${t("This change requires a login within the last 30 minutes. Your input is kept.")}</p>
    ${login_problem ? notice("bad", login_problem) : nothing}${login_steps()}
    <div class="actions"><button @click=${() => dialog.close()}>${t("Cancel")}</button></div>`, dialog);
  addEventListener("sessionrenewed", () => dialog.close("renewed"), { signal });
  addEventListener("redraw", draw, { signal });
  draw();
  dialog.showModal();
  return new Promise(resolve => dialog.addEventListener("close", () => {
    closed.abort();
    forget_problem();
    resolve(dialog.returnValue === "renewed");
  }));
}

/** The content of the open dialog's form. Unlike its values, this includes files. */
export const form_data = () => new FormData(/** @type {HTMLFormElement} */ (document.querySelector("dialog > form")));

/** The browser cannot read a file that has changed since it was chosen. @returns {never} */
export function unreadable_file() {
  throw new Failure("input", t("A file has changed or cannot be read. Choose it again."));
}

/** The outcome of a request that may need a second operator. @param {{ done: string, pending: boolean }} response @returns {Outcome} */
export const approval = ({ done, pending }) =>
  (pending ? ["info", t("Nothing has changed yet. A second operator must confirm the same change.")] : succeeded(done));

/** @param {Question} question */
export function ask({ title, body, preview, action, is_grave, run, after }) {
  const dialog = new_dialog(title);
  /** @type {Query} */
  let values = {};
  /** @type {Outcome | undefined} */
  let outcome;
  let outlook = /** @type {unknown} */ (""), problem = /** @type {unknown} */ (""), is_busy = false, is_renewed = false;
  const is_ready = () => !preview || outlook !== "";

  async function step() {
    if (is_busy) return;
    const is_change = is_ready(), asked = values;
    [is_busy, is_renewed, problem] = [true, false, ""];
    draw();
    try {
      if (is_change) outcome = await run(asked);
      else {
        const told = await preview?.(asked);
        // What was typed meanwhile needs a preview of its own.
        if (values === asked) outlook = told;
      }
    } catch (error) {
      const failure = Failure.of(error);
      // The change is not resent by itself: the login may come hours later, from another tab.
      is_renewed = failure.code === "session_too_old" && dialog.open && await renew_login();
      const doubt = is_change && failure.is_unsure ? t("The change may have been made. Close this dialog and check before you retry.") : "";
      if (!is_renewed) [outlook, problem] = ["", html`<span>${explained(failure)} ${doubt}</span>`];
    }
    is_busy = false;
    if (is_change) after?.();
    draw();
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
    step();
  };
  const single = (/** @type {MouseEvent} */ event) => {
    if (event.detail > 1) event.preventDefault();
  };
  const told = (/** @type {Tone} */ tone, /** @type {unknown} */ text) => html`<div class="told" tabindex="-1">${notice(tone, text)}</div>`;
  const form = () => html`<form @input=${edited} @submit=${submit}>${body?.(values)}
    ${outlook ? told("info", html`<span><b>${t("What will happen")}</b><br>${outlook}</span>`) : nothing}
    ${is_renewed ? told("wait", t("You are logged in again. Nothing has changed yet: submit the form again.")) : nothing}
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
}
