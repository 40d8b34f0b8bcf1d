// A shop owner's words for the API's codes. A code that a later version adds is shown as it is spelled.

import { t } from "./language.js";
import { PROVIDERS } from "./providers.js";

/** @type {Record<string, string>} */
const WALLETS = {
  ...Object.fromEntries(PROVIDERS.map(it => [it.kind, it.name])),
  card: t("Bank card"), ecny: t("e-CNY"), other: t("Other"), unknown: t("Unknown"), "": t("Other"),
};

/** Why a payment or refund did not succeed. @type {Record<string, string>} */
export const REASONS = {
  NONE: t("Other"),
  INSUFFICIENT_FUNDS: t("Insufficient funds"),
  CHANNEL_RISK: t("Blocked by the wallet's risk rules"),
  PAYER_INVALID: t("Invalid payment code or account"),
  CHANNEL_DECLINED: t("Declined by the wallet or bank"),
  NOT_SENT: t("The wallet could not be reached"),
  CANCELLED: t("Cancelled"),
  EXPIRED: t("Not paid in time"),
  OPERATOR: t("Decided by the platform"),
  INTEGRITY: t("The wallet's response did not match"),
  BUDGET_SPENT: t("The wallet did not confirm in time"),
  CANCEL_REFUSED: t("Could not be cancelled"),
};

/** @type {Record<string, string>} */
export const KINDS = {
  payment: t("Payment"), refund: t("Refund"), reversal: t("Returned to the customer"), orphan: t("Extra charge returned"),
  share: t("Profit share"), finish: t("End of sharing"),
};

/** @type {Record<string, string>} */
export const SCENES = { POS: t("Point of sale"), WEB: t("Web page"), APP: t("App"), UNATTENDED: t("Unattended device"), RECURRING: t("Recurring charge") };

/** Where a refund was made, if not here. @type {Record<string, string>} */
export const ORIGINS = { PROVIDER: t("Refunded at the wallet"), CHARGEBACK: t("Chargeback"), LOST: t("Recovered refund") };

/** @type {Record<string, [string, Tone]>} */
export const STATES = {
  PAID: [t("Paid"), "good"],
  SUCCESS: [t("Completed"), "good"],
  FAILED: [t("Failed"), "bad"],
  CLOSED: [t("Closed"), "soft"],
  PROCESSING: [t("Processing"), "info"],
  WAIT_PAYER: [t("Awaiting the customer"), "info"],
  AUTHORISED: [t("Authorised"), "info"],
  MANUAL: [t("Being checked"), "wait"],
};

const BUSY = t("The service is busy. Try again in a moment.");
const FORBIDDEN = t("You are not allowed to do this. Ask your manager or the platform.");
const NOT_POSSIBLE = t("This is not possible at present. Refresh the page, or contact the platform.");
const NOT_FOUND = t("There is no such record. Check the ID.");

/** What went wrong and what to do, by error code. @type {Record<string, string>} */
export const PROBLEMS = {
  unreachable: t("No connection. Check your network, and try again."),
  not_ready: t("The receipt is not ready yet. Try again in a moment."),
  OVERLOADED: BUSY,
  RATE_LIMITED: BUSY,
  NO_ANSWER: t("This took too long. Try again, or choose fewer days."),
  NO_BOOKS: t("Reports are not enabled. Contact the platform."),
  NOT_IN_BOOKS: t("This record is too old, and is no longer stored."),
  GATEWAY_NOT_ALLOWED: FORBIDDEN,
  MERCHANT_NOT_ACTIVE: FORBIDDEN,
  ADDRESS_NOT_ALLOWED: t("Access from this network is not allowed. Use your company's network, or contact the platform."),
  ORDER_NOT_FOUND: NOT_FOUND,
  REFUND_NOT_FOUND: NOT_FOUND,
  NOT_FOUND,
  INVALID_FIELD: t("Something that you entered is not valid. Check it, and try again."),
  NOT_POSSIBLE,
  NO_ROUTE: NOT_POSSIBLE,
  NOT_PAID: t("This order is not paid, so there is nothing to refund."),
  ORDER_CANCELLING: t("This payment is already being returned to the customer."),
  REFUND_EXCEEDS_PAID: t("The refunds would exceed the payment."),
  REFUND_TOO_MANY: t("This payment has its maximum number of refunds."),
  WINDOW_CLOSED: t("This payment is too old to be refunded."),
};

/** @param {string} code @param {Record<string, string>} table */
export const word = (code, table) => (Object.hasOwn(table, code) ? table[code] : code);
/** @param {string | undefined} provider */
export const wallet_name = (provider = "") => word(provider, WALLETS);
