// The address of a view, as in `#/payments?mch=M000001`. It stands behind `#`, so no log gets it.

/**
 * @typedef {Record<string, string>} Query
 * @typedef {Record<string, string | number | boolean | null | undefined>} Parameters
 * @typedef {{ query: Query, signal: AbortSignal }} Visit The signal fires when the view is left.
 * @typedef {{ title: string, view: () => unknown, drawn?: () => void }} Page
 */

/** A path with its parameters, except the empty ones. @param {string} path @param {Parameters} parameters */
export function with_query(path, parameters = {}) {
  const given = Object.entries(parameters).filter(([, value]) => value != null && value !== "");
  // A space becomes `%20`: not every route of the site takes `+` for one.
  const pairs = given.map(([name, value]) => `${encodeURIComponent(name)}=${encodeURIComponent(`${value}`)}`);
  return pairs.length ? `${path}?${pairs.join("&")}` : path;
}

/** The address of a view. @param {string} page @param {Parameters} [parameters] */
export const address = (page, parameters) => with_query(`#/${page}`, parameters);

/** The address of a payment. @param {{ mch_id: string, out_trade_no: string }} payment */
export const payment_address = ({ mch_id, out_trade_no }) => address("payment", { mch: mch_id, out_trade_no });

/** The view that the browser's address names. @returns {{ name: string, query: Query }} */
export function current() {
  const [, name = "", query = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { name, query: Object.fromEntries(new URLSearchParams(query)) };
}

/** Opens a view, or loads it again if it is open. @param {string} to */
export function go(to) {
  const before = location.href;
  location.hash = to;
  if (location.href === before) dispatchEvent(new HashChangeEvent("hashchange"));
}

/** What an event's form holds, without spaces around it. @param {Event} event @returns {Query} */
export const values_of = event =>
  Object.fromEntries([...new FormData(/** @type {HTMLFormElement} */ (event.currentTarget))].map(([name, value]) => [name, `${value}`.trim()]));

/** A form's handler that takes its values. @param {(values: Query) => unknown} take */
export const submitted = take => (/** @type {SubmitEvent} */ event) => {
  event.preventDefault();
  take(values_of(event));
};
