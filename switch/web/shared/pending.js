// Refunds whose outcome is unknown.
//
// A request is stored before it is sent, and forgotten only when its outcome is known. Until then,
// also after a reload or a new login, its user is offered to send it again instead of a new refund.
// The tab's other users never are: the refund would be made in their name.

import { html, nothing } from "./lit-html.js";
import { Failure } from "./api.js";
import { tab_storage } from "./browser.js";
import { ask } from "./dialog.js";
import { t } from "./language.js";
import { notice } from "./widgets.js";

/** @typedef {{ out_refund_no: string, amount: number, seen_refunded: number, reason?: string }} RefundRequest */

/** Whether a rejection shows that no copy of the request was or will be executed. @param {Failure} failure @param {boolean} is_repeat */
function is_conclusive({ code, status }, is_repeat) {
  // Only the leader's own rejections come after it has looked for an earlier copy, committed or not.
  if (is_repeat) return [409, 422].includes(status);
  // Even a first try may have an earlier copy: a browser resends a request whose connection breaks.
  return code !== "defect" && status >= 400 && status < 500 && ![401, 408, 429].includes(status);
}

/** One user's view of one payment's pending refunds. */
export class Pending {
  is_first_try = false;

  /** @param {string} mch_id @param {string} out_trade_no @param {string} user */
  constructor(mch_id, out_trade_no, user) {
    this.key = `payswitch.refund ${mch_id} ${out_trade_no}`;
    this.user = user;
  }

  /** An earlier version stored one request, without its user. @type {(RefundRequest & { user?: string })[]} */
  get all() {
    return [JSON.parse(tab_storage.get(this.key) ?? "[]")].flat();
  }

  set all(entries) {
    tab_storage.set(this.key, entries.length ? JSON.stringify(entries) : null);
  }

  /** @returns {RefundRequest | undefined} */
  get own() {
    const own = this.all.find(it => it.user === this.user);
    delete own?.user;
    return own;
  }

  /** Forgets refunds, such as those that have a record. @param {{ out_refund_no?: string }[]} refunds */
  forget(refunds) {
    this.all = this.all.filter(it => !refunds.some(other => other.out_refund_no === it.out_refund_no));
  }

  /**
   * Returns the response or the rejection. Throws if the outcome is still unknown.
   * @template T
   * @param {RefundRequest} request @param {() => Promise<T>} post @returns {Promise<T | Failure>}
   */
  async send(request, post) {
    const is_repeat = !!this.own;
    this.all = [...this.all.filter(it => it.user !== this.user), { ...request, user: this.user }];
    this.is_first_try = !is_repeat;
    const result = await post().catch(Failure.of);
    this.is_first_try = false;
    if (result instanceof Failure && !is_conclusive(result, is_repeat)) throw result;
    this.forget([request]);
    return result;
  }

  /** @param {(minor: number) => string} money @param {(request: RefundRequest) => unknown} resend_button @param {() => void} after */
  notices(money, resend_button, after) {
    const { own } = this;
    if (own && !this.is_first_try) {
      const text = t("The outcome of a refund of {amount} is unknown. Sending it again is safe: the customer is refunded only once.", { amount: money(own.amount) });
      return notice("wait", html`<span>${text}</span><div class="actions">${resend_button(own)}
        <button @click=${() => this.dismiss(own, after)}>${t("Stop checking")}</button></div>`);
    }
    return this.all.some(it => it.user !== this.user)
      ? notice("wait", t("Somebody else has tried to refund this payment here. Review its refunds before you make one.")) : nothing;
  }

  /** Giving up is safe, because the leader rejects a refund whose user has not seen the earlier ones. @param {RefundRequest} request @param {() => void} after */
  dismiss(request, after) {
    ask({
      title: t("Stop checking this refund?"),
      body: () => html`<p>${t("This does not cancel the refund. If it was made, it will appear in the payment's details.")}</p>`,
      action: t("Stop checking"),
      run: async () => {
        this.forget([request]);
        return ["info", t("Review the payment's refunds before you refund again.")];
      },
      after,
    });
  }
}
