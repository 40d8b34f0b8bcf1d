// Queries and cancels a payer's agreement at its wallet. The site never sends the number that can be charged.

import { html, nothing } from "./lit-html.js";
import { get, post } from "./api.js";
import { ask } from "./dialog.js";
import { day_text } from "./format.js";
import { t } from "./language.js";
import { merchant_label } from "./names.js";
import { card, change_button, facts, field, select } from "./parts.js";
import { set_name } from "./words.js";

/** @typedef {{ state: string, wallet: string, account?: string, next_date?: string }} Agreement */
/** @typedef {{ out_trade_no: string, sign_scene: string }} Known The payment that was to sign an agreement. */

const SCENE_TAGS = ["to.wechatpay.sign_plan", "to.alipay.sign_scene"];
/** @type {Record<string, string>} */
const STATES = {
  ACTIVE: t("The agreement is in force."),
  INACTIVE: t("The agreement is incomplete or suspended, and can still come into force."),
  ENDED: t("The agreement has ended."),
  ABSENT: t("The wallet has no such agreement: it is not signed yet, has ended, or has another scene or account."),
};

/** @param {Query} values */
const form = ({ by = "signing_id" }) => html`
  ${select(t("Signed"), "by", [["signing_id", t("Without a payment")], ["out_trade_no", t("With a payment")]])}
  ${field(by === "signing_id" ? t("Signing ID") : t("Order ID"), "key", { required: true, max: 32 })}
  ${field(t("WeChat Pay's plan ID, or Alipay's scene"), "sign_scene", { required: true, max: 64 })}
  ${by === "signing_id" ? field(t("Account, if it has changed since the signing"), "account", { max: 70 }) : nothing}`;

/** @param {string} mch @param {Known | undefined} known @param {Query} values */
const named = (mch, known, { by, key, sign_scene, account }) =>
  ({ mch, ...(known ?? { [by]: key, sign_scene, account: (by === "signing_id" && account) || undefined }) });

/** @param {Tone} tone @param {Agreement} agreement @param {string} [lead] Precedes the state. @returns {Outcome} */
const outcome = (tone, { state, wallet, account, next_date }, lead = "") => [tone, `${lead} ${STATES[state] ?? state}`.trim(),
  facts([[t("Wallet"), set_name(wallet)], [t("Account"), account], [t("Next charge"), next_date && day_text(next_date)]])];

/** @param {string} mch @param {Known} [known] */
const query = (mch, known) => ask({
  title: t("Query an agreement of {mch}", { mch: merchant_label(mch) }),
  body: values => (known ? facts([[t("Order ID"), known.out_trade_no]]) : form(values)),
  action: t("Query the wallet"),
  run: async values => outcome("info", await get("/v1/merchant/agreement", named(mch, known, values))),
});

/** @param {string} mch @param {Known} [known] */
const cancel = (mch, known) => ask({
  title: t("Cancel an agreement of {mch}", { mch: merchant_label(mch) }),
  body: values => (known ? facts([[t("Order ID"), known.out_trade_no]]) : form(values)),
  preview: async values => {
    const { state } = await get("/v1/merchant/agreement", named(mch, known, values));
    return `${STATES[state] ?? state} ${t("Cancelling it refunds nothing, and stops no charge that the wallet has accepted. The merchant is not notified.")}`;
  },
  action: t("Cancel the agreement"),
  is_grave: true,
  run: async values => {
    const agreement = await post("/v1/merchant/agreement/cancel", named(mch, known, values));
    return agreement.state === "ENDED" ? outcome("good", agreement) : outcome("bad", agreement, t("Nothing was cancelled."));
  },
});

/** @param {string} mch @param {Known} [known] */
const buttons = (mch, known) => html`<button @click=${() => query(mch, known)}>${t("Query an agreement")}</button>
  ${change_button(t("Cancel an agreement"), () => cancel(mch, known))}`;

/** @param {string} mch */
export const agreements_card = mch => card(t("Agreements"),
  html`<p class="soft">${t("Only the wallets store payers' agreements to recurring charges, so there is no list.")}</p>`, buttons(mch));

/** The buttons of a payment that asked for an agreement. @param {Story} story */
export function agreement_buttons({ mch_id, out_trade_no, texts = [] }) {
  const tag = texts.find(({ kind, of }) => kind === "tag" && SCENE_TAGS.includes(of));
  return tag ? buttons(mch_id, { out_trade_no, sign_scene: tag.text }) : nothing;
}
