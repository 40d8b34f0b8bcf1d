// A merchant's webhook, and the attempts to deliver events to it.

import { html, nothing } from "./lit-html.js";
import { get, may_support, post, watch } from "./api.js";
import { ask } from "./dialog.js";
import { ms, number } from "./format.js";
import { t } from "./language.js";
import { merchant_label } from "./names.js";
import { aside, badge, card, change_button, edited, facts, field, loaded, notice, order_link, posted, succeeded, table, time, written } from "./parts.js";
import { secrets } from "./tokens.js";
import { word } from "./words.js";

/**
 * @typedef {{ event_id: string, out_trade_no: string, at_ms: number, duration_ms: number, result: string, status?: number, cause?: string }} Delivery
 * @typedef {{ url?: string, old_secret_until_ms?: number, waiting: number, next_retry_ms?: number, attempts: Delivery[] }} Webhook
 */

/** Older attempts are folded away. */
const ATTEMPTS_SHOWN = 5;
const RESULTS = {
  DELIVERED: t("Delivered"), REJECTED: t("Rejected"), TIMEOUT: t("Timed out"), DNS: t("DNS failed"), CONNECT: t("No connection"),
  TLS: t("TLS failed"), BROKEN: t("Connection lost"), ADDRESS_BLOCKED: t("Address not allowed"),
};
const CAUSES = {
  REFUSED: t("Connection refused"), TIMEOUT: t("Connection timed out"), UNREACHABLE: t("Host unreachable"),
  PROXY_UNREACHABLE: t("Proxy unreachable"), PROXY_REJECTED: t("Rejected by the proxy"), PROXY_TIMEOUT: t("Proxy timed out"),
  CERTIFICATE_UNTRUSTED: t("Untrusted certificate"), CERTIFICATE_EXPIRED: t("Expired certificate"),
  CERTIFICATE_NOT_YET_VALID: t("Certificate not yet valid"), CERTIFICATE_WRONG_NAME: t("Certificate for another host"),
};

/** @param {Delivery[]} attempts @param {string} [mch_id] Adds a link to each payment. */
export function delivery_table(attempts, mch_id) {
  const order = (/** @type {Delivery} */ { out_trade_no }) => mch_id && order_link({ mch_id, out_trade_no });
  const listed = (/** @type {Delivery[]} */ rows) => table([
    { name: t("Delivery attempt"), cell: attempt => html`${time(attempt.at_ms)}${aside(order(attempt))}` },
    { name: t("Outcome"), cell: ({ result, status, cause }) => html`${badge(cause ? word(cause, CAUSES) : word(result, RESULTS), result === "DELIVERED" ? "good" : "bad")} <small>${status && `HTTP\u00a0${status}`}</small>` },
    { name: t("Duration"), cell: attempt => ms(attempt.duration_ms), kind: "n more" },
  ], rows);
  const older = attempts.slice(ATTEMPTS_SHOWN);
  return html`${attempts.length ? listed(attempts.slice(0, ATTEMPTS_SHOWN)) : nothing}
    ${older.length ? html`<details><summary>${t("Show older")}</summary>${listed(older)}</details>` : nothing}`;
}

/** @param {{ mch: string } | { event_id: string }} which @param {() => void} after */
export function retry_button(which, after) {
  const retry = () => ask({
    title: "mch" in which ? t("Retry all undelivered events?") : t("Retry this event?"),
    body: () => html`<p>${t("Each event keeps its ID. No money moves.")}</p>`,
    action: t("Retry now"),
    run: async () => {
      await post("/v1/events/resend", which);
      return ["good", "mch" in which ? t("Any undelivered events are queued for delivery.") : t("The event is queued for delivery.")];
    },
    after,
  });
  return may_support() ? html`<button @click=${retry}>${t("Retry now")}</button>` : nothing;
}

/**
 * For an event that no longer waits. After a restore, its ID is unknown.
 * @param {{ mch: string, out_trade_no: string, out_refund_no?: string, allow_new_id: boolean }} request @param {() => void} after
 */
export function resend_button(request, after) {
  const resend = () => ask({
    title: t("Resend this event?"),
    body: () => (request.allow_new_id
      ? notice("wait", t("Because of an earlier restore, the event gets a new ID. Ask the merchant first: their system may process it a second time."))
      : html`<p>${t("The event keeps its ID, so a merchant who has processed it can ignore it. No money moves.")}</p>`),
    action: t("Resend"),
    run: async () => {
      await post("/v1/payment/resend", request);
      return ["good", t("The event is queued for delivery.")];
    },
    after,
  });
  return may_support() ? html`<button @click=${resend}>${t("Resend")}</button>` : nothing;
}

/** @param {string} mch @param {string | undefined} url @param {() => void} after */
const set_url = (mch, url, after) => ask({
  title: t("Webhook of {mch}", { mch: merchant_label(mch) }),
  body: () => html`${field(t("URL"), "url", { value: url, type: "url", hint: "https://", required: true })}
    ${url ? "" : aside(t("A merchant's first webhook also turns on events for external refunds."))}`,
  action: t("Save"),
  run: async values => {
    const response = await post("/v1/merchant/webhook/set", { mch, url: edited(values.url, url) });
    return [...succeeded(response.done), secrets(response)];
  },
  after,
});

/** @param {string} mch @param {() => void} after */
const rotate = (mch, after) => ask({
  title: t("Replace the webhook secret of {mch}?", { mch: merchant_label(mch) }),
  body: () => html`<p>${t("Both secrets sign for 24 hours. The merchant must switch within that time.")}</p>`,
  action: t("Replace secret"),
  run: async () => ["good", t("The secret is replaced."), secrets(await post("/v1/merchant/webhook/rotate", { mch }))],
  after,
});

/** @param {string} mch @param {() => void} after */
const remove = (mch, after) => ask({
  title: t("Remove the webhook of {mch}?", { mch: merchant_label(mch) }),
  body: () => html`<p>${t("This URL gets no further events, and its secret is discarded.")}</p>`,
  action: t("Remove"),
  is_grave: true,
  run: () => posted("/v1/merchant/webhook/remove", { mch }),
  after,
});

/** @param {string} mch @param {Webhook} webhook @param {() => void} after */
function shown(mch, { url, old_secret_until_ms, waiting, next_retry_ms, attempts }, after) {
  if (!url) return html`<p class="soft">${t("None. Webhooks in configuration files are not listed.")}</p>`;
  return html`${facts([
    [t("URL"), written(url)],
    [t("Old secret signs until"), old_secret_until_ms && time(old_secret_until_ms)],
    [t("Waiting events"), number(waiting)],
    [t("Next retry"), next_retry_ms && time(next_retry_ms)],
  ])}<div class="actions">${retry_button({ mch }, after)}${change_button(t("Replace secret"), () => rotate(mch, after))}
    ${change_button(t("Remove"), () => remove(mch, after), t("Webhook"))}</div>
    ${delivery_table(attempts, mch)}<small>${t("The last 20 attempts are kept, until a failover.")}</small>`;
}

/** @param {string} mch @param {AbortSignal} signal */
export function webhook_card(mch, signal) {
  /** @type {Watched<Webhook>} */
  const watched = watch(signal, () => get("/v1/merchant/webhook", { mch }, signal), () => 3000);
  return () => card(t("Webhook"), loaded(watched, webhook => shown(mch, webhook, watched.reload)),
    change_button(t("Set URL"), () => set_url(mch, watched.value?.url, watched.reload)));
}
