// The console's own small parts, and the shared ones.

import { html, nothing } from "./lit-html.js";
import { address, go, payment_address } from "./address.js";
import { Failure, may_change, post } from "./api.js";
import { ended, moment, sentence } from "./format.js";
import { IS_CHINESE, by_code, t } from "./language.js";
import { merchant_name } from "./names.js";
import { redraw } from "./redraw.js";
import { badge, checked, copy_button, field, notice, save_file, written } from "./widgets.js";
import { record_state } from "./words.js";

export * from "./widgets.js";

/** What to do about a failure, by its code. @type {Record<string, string>} */
const ADVICE = {
  unreachable: t("Check that it is running, or open another site's console."),
  no_books: t("Add [books] to its configuration, or open the console of a site that keeps them."),
};

/** A merchant's time zone, as the site stores it. */
const OFFSET = /^(-(0\d|1[01]):[0-5]\d|-12:00|\+(0\d|1[0-3]):[0-5]\d|\+14:00)$/;

/** @param {{ value?: string, hint?: string }} options @param {RegExp} [also] Other forms that the request takes. */
export const zone_field = (options, also) => field(t("Time zone (UTC offset)"), "utc_offset", { ...options, check: text => {
  if (!OFFSET.test(text) && !also?.test(text)) throw new Failure("input", t("Enter an offset from UTC, from -12:00 to +14:00. China is +08:00"));
} });

/** A state as word and colour. @param {string} code */
export const state = code => state_of({ state: code });
/** @param {Parameters<typeof record_state>[0]} record */
export const state_of = record => badge(...record_state(record));
/** @param {number} at_ms @param {(at_ms: number) => string} text */
export const time = (at_ms, text = moment) => html`<time datetime=${new Date(at_ms).toISOString()}>${text(at_ms)}</time>`;
/** @param {string} id */
export const merchant_link = id =>
  html`<a href=${address("merchant", { mch: id })}>${merchant_name(id) ? html`${written(merchant_name(id))} <small>${id}</small>` : id}</a>`;
/** @param {{ mch_id: string, out_trade_no: string }} payment */
export const order_link = payment => html`<a class="number" href=${payment_address(payment)}>${payment.out_trade_no}</a>`;
/** A translation above the site's own English text, or else that text alone. @param {unknown} translation @param {string} english */
export const translated = (translation, english) => (translation ? html`<span>${translation}<small class="aside" lang="en">${english}</small></span>` : english);
/** @param {Failure} failure */
export const explained = ({ code, reason, message }) => translated(by_code(`reason.${reason}`) || by_code(`error.${code}`), sentence(message));
/**
 * The outcome of a change, in the site's words.
 * @param {string} done @param {unknown} [translation] Names what `done` names, where the dialog's title does not. @returns {[Tone, unknown]}
 */
export const succeeded = (done, translation) => ["good", translated(IS_CHINESE && [by_code("done"), translation], sentence(done))];
/** Makes a change, and returns its outcome. @param {string} path @param {object} body @param {unknown} [translation] */
export const posted = async (path, body, translation) => succeeded((await post(path, body)).done, translation);

/** The value of a form's only field. Sent unchanged, it could only undo a colleague's change. @param {string} value @param {string | undefined} shown */
export function edited(value, shown) {
  if (value === shown) throw new Failure("input", t("You have changed nothing."));
  return value;
}

/** The content of the open dialog's form. Unlike its values, this includes files. */
export const form_data = () => new FormData(/** @type {HTMLFormElement} */ (document.querySelector("dialog > form")));

/** The browser cannot read a file that has changed since it was chosen. @returns {never} */
export function unreadable_file() {
  throw new Failure("input", t("A file has changed or cannot be read. Choose it again."));
}

/** The outcome of a request that may need a second operator. @param {{ done: string, pending: boolean }} response @param {unknown} [translation] @returns {Outcome} */
export const approval = ({ done, pending }, translation) =>
  (pending ? ["info", t("Nothing has changed yet. A second operator must confirm the same change.")] : succeeded(done, translation));

/** A button that only operators see. @param {string} text @param {() => void} click @param {string} subject Tells equal buttons apart. */
export const change_button = (text, click, subject = "") =>
  (may_change() ? html`<button aria-label=${subject ? `${text}: ${subject}` : nothing} @click=${click}>${text}</button>` : nothing);
export const refresh_button = () => html`<button @click=${() => go(location.hash)}>${t("Refresh")}</button>`;

/** A failure, and what to do. @param {Failure} failure @param {() => void} [retry] */
export function failed({ code, reason, message, status }, retry) {
  const may_pass = retry && (status === 0 || status >= 429);
  // The site's own words for a time-out speak of a command, and a view only reads.
  const text = code === "no_answer" ? t("The site is too busy to respond in time.") : status === 400 ? ended(message) : sentence(message);
  return notice("bad", html`<span>${translated(code === "no_answer" ? "" : by_code(`reason.${reason}`) || by_code(`error.${code}`), text)} ${ADVICE[code]}</span>
    ${may_pass ? html`<button @click=${retry}>${t("Retry")}</button>` : nothing}`);
}

/**
 * The view of something that is loaded, or why there is none yet.
 * @template T
 * @param {Watched<T>} watched @param {(value: T) => unknown} view
 */
export const loaded = ({ value, failure, reload }, view) => html`${failure ? failed(failure, reload) : nothing}
  ${value !== undefined ? view(value) : failure ? nothing : html`<p class="loading" role="status">${t("Loading…")}</p>`}`;

/** Names the sites whose part of an answer is missing. @param {{ site: number }[]} silent @param {string} effect */
export function silent_sites(silent, effect) {
  const who = silent.map(({ site }) => (site ? t("site {site} is not responding", { site }) : t("some shards have no leader")));
  return who.length ? notice("wait", `${sentence(who.join(t(", and ")))} ${effect}`) : nothing;
}

/** A number or a command, with a button that copies it. @param {string} text */
export const copyable = text => html`<span class="copyable"><code>${text}</code> ${copy_button(t("Copy"), text, t("Copy {text}", { text }))}</span>`;

/** A form that opens a page with its values. @param {string} page @param {unknown} fields */
export const filter_form = (page, fields) =>
  html`<form novalidate class="inline" aria-label=${t("Filters")} @submit=${checked(values => go(address(page, values)))}>${fields}</form>`;

/** A button that saves a file, and the failure of its last try. */
export class Download {
  is_busy = false;
  /** @type {Failure | undefined} */
  failure;

  /** @param {string} label @param {string} name @param {() => Promise<Blob>} content */
  button(label, name, content) {
    return html`<button aria-busy=${this.is_busy} @click=${() => this.save(name, content)}>${this.is_busy ? t("Saving…") : label}</button>`;
  }

  notice() {
    return this.failure ? notice("bad", html`<span>${t("No file was saved.")} ${explained(this.failure)} ${ADVICE[this.failure.code]}</span>`) : nothing;
  }

  /** @param {string} name @param {() => Promise<Blob>} content */
  async save(name, content) {
    if (this.is_busy) return;
    Object.assign(this, { is_busy: true, failure: undefined });
    redraw();
    try {
      save_file(await content(), name);
    } catch (error) {
      this.failure = Failure.of(error);
    }
    this.is_busy = false;
    redraw();
  }
}
