// The portal's own small parts.

import { html, nothing } from "./lit-html.js";
import { address, go } from "./address.js";
import { Failure } from "./api.js";
import { decimal } from "./format.js";
import { t } from "./language.js";
import { redraw } from "./redraw.js";
import { way_in } from "./session.js";
import { month_before, month_text, today } from "./time.js";
import { copy_button, notice, save_file, select } from "./widgets.js";
import { PROBLEMS } from "./words.js";

/** WeChat's browser neither prints nor reliably saves files. */
export const IS_WECHAT = /MicroMessenger/i.test(navigator.userAgent);
const MONTHS_OFFERED = 24;

/** An amount as `¥1,234.50` or `USD 12.00`. @param {number} minor @param {string} currency */
export function cash(minor, currency) {
  const sign = `${Number.isSafeInteger(minor) ? "" : "≈"}${minor < 0 ? "−" : ""}`;
  return `${sign}${currency === "CNY" ? "¥" : `${currency}\u00a0`}${decimal(Math.abs(minor), currency)}`;
}

/** @param {string} currency */
export const unit = currency => (currency === "CNY" ? t("yuan") : currency);

/** What went wrong, and what to do. @param {Failure} failure */
export function explained({ code, message, is_transient }) {
  if (code === "input") return message;
  return PROBLEMS[code] ?? (is_transient ? t("The service is unavailable. Try again in a moment.") : t("The request failed ({code}). Contact the platform.", { code }));
}

/** @param {Failure} failure @param {() => void} retry */
export const failed = (failure, retry) =>
  notice("bad", html`<span>${explained(failure)}</span>${failure.is_transient ? html`<button @click=${retry}>${t("Retry")}</button>` : nothing}`);

export const loading = () => html`<p class="loading" role="status">${t("Loading…")}</p>`;

/**
 * The view of something that is loaded, or why there is none yet.
 * @template T
 * @param {Watched<T>} watched @param {(value: T) => unknown} view
 */
export const loaded = ({ value, failure, reload }, view) =>
  html`${failure ? failed(failure, reload) : nothing}${value !== undefined ? view(value) : failure ? nothing : loading()}`;

/** @param {Watched<unknown>} watched */
export const refresh_button = ({ is_busy, reload }) => html`<button ?disabled=${is_busy} @click=${reload}>${t("Refresh")}</button>`;
/** @param {string} to @param {string} text */
export const back_link = (to, text) => html`<a class="back" href=${to}>‹ ${text}</a>`;

/** The month that an address names, or else this one. @param {Query} query */
export const month_of = ({ month = "" }) => (/^2\d{3}-(0[1-9]|1[0-2])$/.test(month) ? month : today().slice(0, 7));

/** @param {string} screen @param {string} chosen */
export function month_picker(screen, chosen) {
  const months = [today().slice(0, 7)];
  while (months.length < MONTHS_OFFERED) months.push(month_before(months[months.length - 1]));
  const choose = (/** @type {Event} */ { target }) => go(address(screen, { month: /** @type {HTMLSelectElement} */ (target).value }));
  return html`<form class="month" @input=${choose}>${select(t("Month"), "month", months.map(it => [it, month_text(it)]), chosen)}</form>`;
}

/** The address bar has no secret, so a browser's "Open in browser" would lose the session. */
export function link_button() {
  const address = way_in();
  return address ? copy_button(t("Copy link"), address) : nothing;
}

/** A button whose work takes a request, and the failure of its last try. */
export class Task {
  is_busy = false;
  /** @type {Failure | undefined} */
  failure;

  /** @param {string} label @param {() => Promise<unknown>} work @param {string} kind The button's class. */
  button(label, work, kind = "") {
    return html`<button type="button" class=${kind} aria-busy=${this.is_busy} @click=${() => this.run(work)}>${this.is_busy ? t("Wait…") : label}</button>`;
  }

  notice() {
    if (this.failure?.code !== "wechat") return this.failure ? notice("bad", explained(this.failure)) : nothing;
    return notice("wait", html`<span>${t("WeChat may not save files. If none appears, copy the link that you came by, and open it in a browser.")}</span>${link_button()}`);
  }

  /** @param {() => Promise<unknown>} work */
  async run(work) {
    if (this.is_busy) return;
    Object.assign(this, { is_busy: true, failure: undefined });
    redraw();
    await work().catch(error => (this.failure = Failure.of(error)));
    this.is_busy = false;
    redraw();
  }
}

/** @param {Blob} blob @param {string} name */
export function download(blob, name) {
  save_file(blob, name);
  if (IS_WECHAT) throw new Failure("wechat");
}
