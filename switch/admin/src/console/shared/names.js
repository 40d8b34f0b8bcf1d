// Merchants' names. A platform can have a million, so only those on the page are loaded.

import { html, nothing } from "./lit-html.js";
import { Failure, get, post, session } from "./api.js";
import { count } from "./format.js";
import { by_code, t } from "./language.js";
import { redraw } from "./redraw.js";

/** @typedef {{ ids: string[], total: number }} Matches */

const ID = /^[\w-]{1,32}$/;
const BATCH_MAX = 1000;
const SUGGESTIONS_MAX = 8;
/** A search scans every merchant, so it waits for a pause in typing. */
const TYPING_MS = 400;

/** @type {Map<string, string>} */
const cache = new Map();
/** Each view loads its names once, and so picks up renames. @type {Set<string>} */
const requested = new Set();
/** @type {string[]} */
const queue = [];
/** What the page's merchant field shows below itself. @type {{ ids: string[], note: string } | undefined} */
let menu;
let typing_timer = 0;

addEventListener("hashchange", () => {
  requested.clear();
  close_menu();
});
addEventListener("sessionchange", () => [cache, requested].forEach(it => it.clear()));

/** Names by ID: empty for an unnamed merchant, and absent for an unknown one. @param {Iterable<string>} ids */
export async function merchant_names(ids) {
  /** @type {Map<string, string>} */
  const all = new Map();
  const valid = [...new Set(ids)].filter(id => ID.test(id ?? ""));
  for (let at = 0; at < valid.length; at += BATCH_MAX) {
    const { names } = await post("/v1/merchants/names", { ids: valid.slice(at, at + BATCH_MAX) });
    for (const [id, name] of Object.entries(names)) all.set(id, name);
  }
  return all;
}

/** Caches the name of a merchant that was loaded anyway. @param {{ id: string, name?: string }} merchant */
export function remember({ id, name = "" }) {
  cache.set(id, name);
  requested.add(id);
}

async function load_queue() {
  // After a failure, the view shows IDs.
  for (const [id, name] of await merchant_names(queue.splice(0)).catch(() => [])) if (session()) cache.set(id, name);
  redraw();
}

/** Empty until the name has loaded, which redraws the page. @param {string} id */
export function merchant_name(id) {
  if (id && session() && !requested.has(id)) {
    requested.add(id);
    if (queue.push(id) === 1) queueMicrotask(load_queue);
  }
  return cache.get(id) ?? "";
}

/** Names are not unique, so the label includes the ID. @param {string} id */
export const merchant_label = id => (merchant_name(id) ? `${merchant_name(id)} (${id})` : id);

/** The merchant whose ID or label this is, if it is cached. @param {string} text */
function cached_id(text) {
  const id = /\(([\w-]+)\)$/.exec(text)?.[1] ?? text;
  return cache.has(id) && [id, merchant_label(id)].includes(text) ? id : undefined;
}

/** @param {string} q @param {boolean} exact @returns {Promise<Matches>} */
async function search(q, exact) {
  /** @type {{ merchants: { id: string, name?: string }[], total: number }} */
  const { merchants, total } = await get("/v1/merchants", { q, exact, limit: SUGGESTIONS_MAX });
  merchants.forEach(remember);
  return { ids: merchants.map(({ id }) => id), total };
}

/** The merchants that a text can mean: by ID, else by whole name, else by part of either. @param {string} text @returns {Promise<Matches>} */
export async function find_merchants(text) {
  for (const [id, name] of await merchant_names([/\(([\w-]+)\)$/.exec(text)?.[1] ?? text])) remember({ id, name });
  const id = cached_id(text);
  if (id) return { ids: [id], total: 1 };
  const exact = await search(text, true);
  return exact.total ? exact : search(text, false);
}

function close_menu() {
  clearTimeout(typing_timer);
  menu = undefined;
  redraw();
}

/** Shows the matches, unless the field changes first. @param {HTMLInputElement} input @param {Promise<Matches>} matches */
async function open_menu(input, matches) {
  const [text, view] = [input.value, location.hash];
  const next = await matches.then(({ ids, total }) => ({
    ids, note: !total ? t("No merchant matches") : total > ids.length ? t("{merchants} match. Type more of the name.", { merchants: count(total, "merchant") }) : t("Choose a merchant"),
  }), error => {
    const { code, message } = Failure.of(error);
    return { ids: [], note: by_code(`error.${code}`) || message };
  });
  if (input.value !== text || location.hash !== view) return undefined;
  redraw();
  return (menu = next);
}

/** @param {InputEvent} event */
function suggest(event) {
  const input = /** @type {HTMLInputElement} */ (event.target), text = input.value.trim();
  close_menu();
  // During composition, the field holds pinyin.
  if (text && !event.isComposing) typing_timer = setTimeout(() => open_menu(input, search(text, false)), TYPING_MS);
}

/** @param {EventTarget | null} within @returns {HTMLInputElement | null} */
const input_in = within => (within instanceof Element ? within.querySelector(".picker input") : null);

/** @param {HTMLInputElement | null} input @param {string} id */
function choose(input, id) {
  if (!input) return;
  input.value = merchant_label(id);
  input.focus();
  close_menu();
  input.form?.requestSubmit();
}

// A form is held back until its field means exactly one merchant, and then submits that ID.
addEventListener("submit", async event => {
  const input = input_in(event.target), text = input?.value.trim();
  if (!input || !text || cached_id(text)) return;
  event.preventDefault();
  event.stopPropagation();
  close_menu();
  const shown = await open_menu(input, find_merchants(text));
  // A form ignores a submission during its own submit event.
  if (shown?.ids.length === 1) setTimeout(() => choose(input, shown.ids[0]));
  else if (shown) input.focus();
}, { capture: true });
addEventListener("formdata", ({ target, formData }) => {
  const id = cached_id(input_in(target)?.value.trim() ?? "");
  if (id) formData.set("mch", id);
});

/** @param {KeyboardEvent} event */
function navigate(event) {
  const step = { ArrowDown: 1, ArrowUp: -1, Escape: 0 }[event.key];
  if (step === undefined || event.isComposing) return;
  event.preventDefault();
  const stops = /** @type {HTMLElement[]} */ ([.../** @type {Element} */ (event.currentTarget).querySelectorAll("input, button")]);
  stops[step && stops.findIndex(it => it === event.target) + step]?.focus();
  if (!step) close_menu();
}

/** A field that accepts a name or an ID, and submits the ID as `mch`. A page has at most one. */
export function merchant_field(mch = "", { required = false } = {}) {
  const option = (/** @type {string} */ id) =>
    html`<button type="button" @click=${() => choose(input_in(document.body), id)}><bdi>${merchant_name(id)}</bdi> <small>${id}</small></button>`;
  // Safari does not focus a clicked button, so the menu would close before the click.
  const keep_focus = (/** @type {Event} */ event) => event.preventDefault();
  return html`<div class="picker" @keydown=${navigate}><label>${t("Merchant")}
    <input name="mch" value=${merchant_label(mch)} placeholder=${t("Name or ID")} ?required=${required} @input=${suggest} @compositionend=${suggest}
      autocomplete="off" autocapitalize="off" spellcheck="false"></label>
    ${menu ? html`<div class="menu" @mousedown=${keep_focus}><small role="status">${menu.note}</small>${menu.ids.map(option)}</div>` : nothing}</div>`;
}
