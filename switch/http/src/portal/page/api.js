// Requests to the portal's API. Reads take turns, because a merchant may run only two reports at once.

import { with_query } from "./address.js";
import { random_id } from "./browser.js";
import { redraw } from "./redraw.js";
import { end_session, kept } from "./session.js";

/** @import { Parameters } from "./address.js" */
/**
 * @template T
 * @typedef {{ value?: T, failure?: Failure, is_busy: boolean, reload: () => void }} Watched
 */

/** The longest wait for a response to begin. Totals may take 50 s. */
const RESPONSE_MAX_MS = 60_000;
/** How often a read is sent while the server is busy, or a receipt is not ready. */
const TRIES_MAX = 6;
const RETRY_MS = 1000;
/** The pause before a screen loads again during an outage. */
const RECOVER_MS = 5000;

/** Why something was not done. */
export class Failure extends Error {
  /**
   * @param {string} code The API's, or `input` if the message is for the user.
   * @param {string} message @param {number} status 0: no response came
   * @param {{ field?: string, return_url?: string }} problem
   */
  constructor(code, message = "", status = 400, problem = {}) {
    super(message);
    this.code = code;
    this.status = status;
    this.problem = problem;
    this.field = problem.field ?? "";
  }

  /** @param {unknown} error */
  static of(error) {
    if (error instanceof Failure) return error;
    console.error(error);
    return new Failure("defect", `${error}`, 500);
  }

  /** Names the form's field that is at fault, where the message then stands. @param {string} field */
  at(field) {
    this.field = field;
    return this;
  }

  /** Whether a change may have been made in spite of it. */
  get is_unsure() {
    return this.status === 0 || this.status >= 500;
  }

  /** Whether the same request may succeed later. */
  get is_transient() {
    return this.is_unsure || this.status === 408 || this.status === 429;
  }
}

/** @returns {never} */
function unreachable() {
  throw new Failure("unreachable", "", 0);
}

/**
 * Sends one request, and reads its whole response.
 * @param {string} path @param {{ body?: object, signal?: AbortSignal }} options
 */
async function request(path, { body, signal }) {
  const token = kept.session?.token, headers = new Headers(token ? { authorization: `Bearer ${token}` } : {});
  if (body) headers.set("content-type", "application/json");
  const controller = new AbortController(), abort = () => controller.abort();
  let timer = setTimeout(abort, RESPONSE_MAX_MS);
  if (signal?.aborted) abort();
  signal?.addEventListener("abort", abort);
  try {
    const options = { method: body ? "POST" : "GET", headers, body: body && JSON.stringify(body), signal: controller.signal };
    const response = await fetch(`/m/api${path}`, options).catch(unreachable), { ok, status } = response;
    // The server ends an export after five minutes.
    clearTimeout(timer);
    timer = setTimeout(abort, (path.startsWith("/export") ? 6 : 1) * RESPONSE_MAX_MS);
    if (status === 202 && !body) throw new Failure("not_ready", "", 503);
    if (ok) return await response.blob().catch(unreachable);
    const problem = await response.json().catch(() => ({}));
    if (status === 401 && token && token === kept.session?.token) end_session("session");
    throw new Failure(problem.code ?? `HTTP ${status}`, problem.detail, status, problem);
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

/** @param {string} path @param {AbortSignal} signal */
async function read(path, signal) {
  for (let tries = 1; ; tries += 1) {
    try {
      return await request(path, { signal });
    } catch (error) {
      if (tries === TRIES_MAX || !["OVERLOADED", "not_ready"].includes(Failure.of(error).code)) throw error;
    }
    // Colleagues whose requests collided must not collide again.
    await new Promise(resume => setTimeout(resume, RETRY_MS * (0.5 + Math.random())));
  }
}

/** Settles when the reads so far have ended. @type {Promise<unknown>} */
let queue = Promise.resolve();

/** A whole file. One that breaks off is a failure. @param {string} path @param {Parameters} parameters @param {AbortSignal} signal */
export function file(path, parameters, signal) {
  const turn = queue.then(() => read(with_query(path, parameters), signal));
  queue = turn.catch(() => {});
  return turn;
}

/** @param {string} path @param {Parameters} parameters @param {AbortSignal} signal @returns {Promise<any>} */
export const get = async (path, parameters, signal) => JSON.parse(await (await file(path, parameters, signal)).text());
/** @param {string} path @param {object} body @returns {Promise<any>} */
export const post = async (path, body) => JSON.parse(await (await request(path, { body })).text());

/** @param {string} out_trade_no */
export const payment_path = out_trade_no => `/payments/${encodeURIComponent(out_trade_no)}`;
/** An ID that makes a change safe to repeat. */
export const new_id = () => `portal-${random_id()}`;

/**
 * Loads something for a screen, and again on request or during an outage. A failure keeps the last value.
 * @template T
 * @param {AbortSignal} signal Fires when the screen is left. @param {(last?: T) => Promise<T>} load @returns {Watched<T>}
 */
export function watch(signal, load) {
  let newest = 0;
  function reload() {
    Object.assign(watched, { is_busy: true, failure: undefined });
    redraw();
    run();
  }
  /** The failure stays on the screen meanwhile. @param {number} turn */
  function recover(turn) {
    if (signal.aborted || turn !== newest) return;
    if (document.hidden) setTimeout(recover, RETRY_MS, turn);
    else run();
  }
  async function run() {
    const turn = ++newest;
    /** @type {{ value?: any, failure?: Failure }} */
    const result = await load(watched.value).then(value => ({ value, failure: undefined }), error => ({ failure: Failure.of(error) }));
    if (signal.aborted || turn !== newest) return;
    Object.assign(watched, result, { is_busy: false });
    redraw();
    // A report that timed out would only keep the server busy.
    if (result.value?.partial || [0, 429, 502, 503].includes(result.failure?.status ?? 200)) setTimeout(recover, RECOVER_MS, turn);
  }
  /** @type {Watched<T>} */
  const watched = { is_busy: true, reload };
  reload();
  return watched;
}
