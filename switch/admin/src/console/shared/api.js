// Requests to the site, and the session that they carry.

import { with_query } from "./address.js";
import { tab_storage } from "./browser.js";
import { by_code, t } from "./language.js";
import { redraw } from "./redraw.js";
import { announce_login, announce_logout, join_tabs, last_logout } from "./tabs.js";

/** @import { Parameters } from "./address.js" */
/**
 * @typedef {{ name: string, role: "operator" | "support" | "finance" | "viewer", cluster: string, begins_ms: number, ends_ms: number, decides_until_ms?: number,
 *   now_ms: number, refund_limits?: Record<string, number>, passkey?: boolean }} Session
 * @typedef {{ token: string, session: Session, ahead_ms: number, last_logout?: string }} Login `ahead_ms`: how far the site's clock is ahead.
 */
/**
 * @template T
 * @typedef {{ value?: T, failure?: Failure, reload: () => void }} Watched
 */

/** The key of the session in `sessionStorage`, which each tab has for itself. */
const KEPT = "payswitch.session";
/** The longest wait for an answer. Totals may take 50 s. */
const ANSWER_MAX_MS = 60_000;
const RETRY_MS = 3000;
/** A view keeps the site busy for at most one part in so many of the time. */
const BUSY_ONE_IN = 10;

/** Why something was not done, in a sentence for people. */
export class Failure extends Error {
  /** @param {string} code @param {string} message @param {number} status 0: no answer came @param {string} reason Refines the code. */
  constructor(code, message, status = 400, reason = "") {
    super(message);
    this.code = code;
    this.status = status;
    this.reason = reason;
    // The site begins its rejection of a value with the path, as in `Limits.utc_offset: `.
    this.field = (code === "bad_request" && /^(?:\w+\.)*(\w+): /.exec(message)?.[1]) || "";
  }

  /** @param {unknown} error */
  static of(error) {
    if (error instanceof Failure) return error;
    reportError(error);
    return new Failure("defect", t("The console could not read the site's response: {error}", { error: `${error}` }));
  }

  /** Names the form's field that is at fault, where the message then stands. @param {string} field */
  at(field) {
    this.field = field;
    return this;
  }

  /** Whether a change may have been made in spite of it. */
  get is_unsure() {
    return this.status === 0 || this.status === 504;
  }
}

/** @type {Login | null} */
let login = JSON.parse(tab_storage.get(KEPT) ?? "null");
/** Why there is no session, if there was one or a login failed. */
export let why_logged_out = "";

export const session = () => login?.session;
export const may_change = () => session()?.role === "operator";
/** Whether this person may refund, and retry events. */
export const may_support = () => may_change() || session()?.role === "support";
/** Whether the user may reconcile and accept a day. */
export const may_reconcile = () => may_change() || session()?.role === "finance";
/** The time by the site's clock, which judges sessions and proposals. */
export const site_now = () => Date.now() + (login?.ahead_ms ?? 0);

/** @param {Login | null} next @param {string} why */
function keep(next, why) {
  login = next;
  why_logged_out = why;
  tab_storage.set(KEPT, next && JSON.stringify(next));
  dispatchEvent(new Event("sessionchange"));
}

/** Forgets the session. @param {string} why */
export const log_out = why => keep(null, why);

export function log_out_everywhere() {
  announce_logout();
  log_out(t("You have logged out"));
}

/** Takes another tab's session, unless this tab works as somebody else. @param {Login} next */
function offered(next) {
  const own = session(), { begins_ms, ends_ms } = next.session;
  if (ends_ms <= Date.now() + next.ahead_ms) return;
  if (!own) return keep(next, "");
  if (is_same_person(next) && own.begins_ms < begins_ms) renew(next);
}

/** @param {Login} next */
const is_same_person = ({ session: { name, role } }) => name === session()?.name && role === session()?.role;

/** Replaces the session without opening the view again, which would reset what was typed. @param {Login} next */
function renew(next) {
  tab_storage.set(KEPT, JSON.stringify(login = next));
  dispatchEvent(new Event("sessionrenewed"));
  redraw();
}

join_tabs({ own: () => login, offered, logged_out: () => log_out(t("You have logged out")) });

/** Trades a code for a session. @param {string} code */
export const log_in = code => log_in_at("/v1/session", { code });

/** A failure leaves the present session alone. @param {string} path @param {object} body */
export async function log_in_at(path, body) {
  /** @type {{ token: string, session: Session }} */
  const { token, session } = await json(await request(path, { body, token: "" }));
  const next = { token, session, ahead_ms: session.now_ms - Date.now(), last_logout: last_logout() };
  if (is_same_person(next)) renew(next);
  else keep(next, "");
  announce_login(next);
}

/**
 * The site's answer if it is a success.
 * @param {string} path
 * @param {{ body?: object, token?: string, signal?: AbortSignal }} options
 */
async function request(path, { body, token = login?.token, signal }) {
  const headers = new Headers(token ? { authorization: `Bearer ${token}` } : {});
  const is_file = body instanceof Blob;
  if (body) headers.set("content-type", is_file ? "application/octet-stream" : "application/json");
  const answer = await fetch(path, { method: body ? "POST" : "GET", headers, body: is_file ? body : body && JSON.stringify(body), signal }).catch(unreachable);
  if (answer.ok) return answer;
  const said = await answer.json().catch(() => ({}));
  const { code = "unknown", message = t("The site responded with status {status}", { status: answer.status }) } = said.error ?? {};
  if (answer.status === 401 && token && token === login?.token) log_out(code === "session_ended" ? t("Your session has ended") : by_code(`error.${code}`) || message);
  throw new Failure(code, message, answer.status, said.error?.reason);
}

/** Turns a network error or a timeout into a `Failure`. @returns {never} */
function unreachable() {
  throw new Failure("unreachable", t("The site does not respond"), 0);
}

/** A body's JSON. A sum that a `number` would round becomes a `bigint`. @param {Response} answer */
async function json(answer) {
  const text = await answer.text().catch(unreachable);
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  // In Chrome 109 a reviver does not get a number's digits, so each number is parsed as an index.
  /** @type {(number | bigint)[]} */
  const numbers = [];
  const exact = (/** @type {string} */ it) => (/^-?\d+$/.test(it) && !Number.isSafeInteger(Number(it)) ? BigInt(it) : Number(it));
  const indexed = text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|(-?\d[\d.eE+-]*)/g, (all, number) => (number ? `${numbers.push(exact(number)) - 1}` : all));
  return JSON.parse(indexed, (_, value) => (typeof value === "number" ? numbers[value] : value));
}

/** @param {string} path @param {Parameters} [parameters] @param {AbortSignal} [signal] @returns {Promise<any>} */
export async function get(path, parameters, signal) {
  const controller = new AbortController(), abort = () => controller.abort();
  const timer = setTimeout(abort, ANSWER_MAX_MS);
  if (signal?.aborted) abort();
  signal?.addEventListener("abort", abort);
  try {
    return await json(await request(with_query(path, parameters), { signal: controller.signal }));
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

/** @param {string} path @param {object} body @returns {Promise<any>} */
export const post = async (path, body) => json(await request(path, { body, signal: AbortSignal.timeout(ANSWER_MAX_MS) }));

/**
 * Posts a request that needs two operators. The first gets 202.
 * @param {string} path @param {object} body @returns {Promise<{ done: string, pending: boolean }>}
 */
export async function propose(path, body) {
  const response = await request(path, { body, signal: AbortSignal.timeout(ANSWER_MAX_MS) });
  return { ...await json(response), pending: response.status === 202 };
}

/** A whole file. One that breaks off is an error. @param {string} path @param {Parameters} parameters @param {object} [body] */
export const file = async (path, parameters, body) => (await request(with_query(path, parameters), { body })).blob().catch(unreachable);

/**
 * Streams JSON lines, and returns the response's headers. If `take` throws, the download is cancelled.
 * @param {string} path @param {Parameters} parameters @param {(record: any) => void} take
 */
export async function each_record(path, parameters, take) {
  const stop = new AbortController(), { body, headers } = await request(with_query(path, parameters), { signal: stop.signal });
  const reader = (body ?? unreachable()).pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (let rest = ""; ;) {
      const part = await reader.read().catch(() => undefined);
      if (!part || (part.done && rest)) throw new Failure("incomplete", t("The download was interrupted"));
      if (part.done) return headers;
      const lines = (rest + part.value).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) take(JSON.parse(line));
    }
  } finally {
    stop.abort();
  }
}

/** Whether a response lacks the part of a site that did not respond. @param {any} value */
const is_partial = value => value?.silent?.length || value?.silent_sites?.length;

/**
 * Loads something for a view, and again after each pause while somebody looks. A failure keeps the
 * last value, and one that may pass is tried again, as is a partial response.
 * @template T
 * @param {AbortSignal} signal Ends it.
 * @param {() => Promise<T>} load
 * @param {(value: T) => number} pause_ms 0: no further load.
 * @returns {Watched<T>}
 */
export function watch(signal, load, pause_ms = () => 0) {
  let timer = 0, newest = 0;
  const later = (/** @type {number} */ ms) => {
    timer = setTimeout(() => (document.hidden ? later(1000) : reload()), ms);
  };
  async function reload() {
    clearTimeout(timer);
    if (signal.aborted) return;
    const turn = ++newest, began = performance.now();
    /** @type {{ value?: T, failure?: Failure }} */
    const got = await load().then(value => ({ value, failure: undefined }), error => ({ failure: Failure.of(error) }));
    if (signal.aborted || turn !== newest) return;
    Object.assign(watched, got);
    redraw();
    const may_pass = got.failure && ([0, 429, 502, 503].includes(got.failure.status) || ["no_answer", "not_booked"].includes(got.failure.code));
    const pause = may_pass || is_partial(got.value) ? RETRY_MS : watched.value === undefined ? 0 : pause_ms(watched.value);
    if (pause) later(Math.max(pause, Math.min(ANSWER_MAX_MS, BUSY_ONE_IN * (performance.now() - began))));
  }
  /** @type {Watched<T>} */
  const watched = { reload };
  signal.addEventListener("abort", () => clearTimeout(timer));
  reload();
  return watched;
}
