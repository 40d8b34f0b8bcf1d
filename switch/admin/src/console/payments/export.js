// The payment list as a spreadsheet. A file cannot say what it lacks, so any gap is an error.

import { Failure, each_record, get } from "./api.js";
import { file_name, parameters } from "./books.js";
import { csv_file, text_cell } from "./csv.js";
import { ZONE, decimal, number } from "./format.js";
import { t } from "./language.js";
import { merchant_names } from "./names.js";
import { refunded_amounts } from "./refunded.js";
import { KINDS, METHODS, ORIGINS, REASONS, SCENES, record_state, word } from "./words.js";

/** @import { Parameters, Query } from "./address.js" */

/** The browser holds every record in memory. */
const RECORDS_MAX = 500_000;
/** Beyond this many payments, scanning the later refunds is cheaper than reading each payment. */
const LOOKUPS_MAX = 1000;
/** The scan gives up after this many refunds per exported payment. */
const SCANNED_MAX = 10;
/** A refund may have been stamped by a slower clock than its payment. */
const CLOCK_MARGIN_MS = 86_400_000;

/** The site rejects an export while its books are behind, and aborts one that fails. @param {Parameters} filter @param {(line: Line) => void} take */
const scan = (filter, take) => each_record("/v1/books/export", { ...filter, format: "jsonl" }, take);

/** Adds up the refunds until now, whatever days and amounts the list is limited to. @param {Line[]} paid Oldest first. @param {Parameters} filter */
export async function scan_refunds(paid, { mch, currency, method }) {
  const amounts = new Map(paid.map(line => [line.transaction_id, 0]));
  let budget = SCANNED_MAX * paid.length;
  await scan({ mch, currency, method, state: "SUCCESS", from: time_of(paid[0]) - CLOCK_MARGIN_MS }, ({ transaction_id, net }) => {
    if (--budget < 0) throw new Failure("over_budget", "");
    const before = amounts.get(transaction_id);
    if (before !== undefined) amounts.set(transaction_id, before - net);
  });
  return amounts;
}

/** @param {Line[]} paid @param {Parameters} filter */
async function add_refunds(paid, filter) {
  const look_up = () => refunded_amounts(paid.map(line => line.transaction_id));
  const amounts = await (paid.length <= LOOKUPS_MAX ? look_up()
    : scan_refunds(paid, filter).catch(error => (["not_kept", "over_budget"].includes(error.code) ? look_up() : Promise.reject(error))));
  for (const line of paid) {
    line.refunded = amounts.get(line.transaction_id);
    if (line.refunded === undefined) throw new Failure("incomplete", t("The refunds of order {id} are unknown. Try another site", { id: line.out_trade_no }));
  }
}

/** @param {Line} line */
const time_of = line => line.at ?? line.created_at;

/** Formats times as `2026-12-17 14:30:05`, which Excel reads in every locale. @param {string} zone A UTC offset, or a zone's name. */
function time_format(zone) {
  const [, sign, hours = 0, minutes = 0] = /^(?:UTC)?([+-])(\d\d?):?(\d\d)?$/i.exec(zone) ?? [];
  const ahead_ms = (sign === "-" ? -60_000 : 60_000) * (60 * +hours + +minutes);
  const format = new Intl.DateTimeFormat("sv-SE", { dateStyle: "short", timeStyle: "medium", timeZone: sign || /^z$/i.test(zone) ? "UTC" : zone });
  return (/** @type {number | undefined} */ at_ms) => (at_ms ? format.format(at_ms + ahead_ms) : "");
}

/** @param {string} zone @param {Map<string, string>} merchants @param {Map<number, string>} channels @returns {[string, (line: Line) => string][]} */
function columns(zone, merchants, channels) {
  const time = time_format(zone), in_zone = zone.replace(/^(?=[+-])/, "UTC");
  const text = (/** @type {(line: Line) => string | undefined} */ read) => (/** @type {Line} */ line) => text_cell(read(line));
  const amount = (/** @type {"amount" | "moved" | "net" | "refunded"} */ key) => (/** @type {Line} */ { [key]: minor, currency }) =>
    (minor === undefined ? "" : decimal(minor, currency, String));
  return [
    [`${t("Finished")} (${in_zone})`, line => time(line.at)],
    [t("Merchant"), text(line => merchants.get(line.mch_id))],
    [t("Merchant ID"), text(line => line.mch_id)],
    [t("Order ID"), text(line => line.out_trade_no)],
    [t("Kind"), text(line => (line.origin ? word(line.origin, ORIGINS) : word(line.kind, KINDS)))],
    [t("State"), text(line => record_state(line)[0])],
    [t("Currency"), line => line.currency],
    [t("Requested amount"), amount("amount")],
    [t("Actual amount"), amount("moved")],
    [t("Money in or out"), amount("net")],
    [t("Refunded to date"), amount("refunded")],
    [t("Channel"), text(({ channel }) => (channel ? channels.get(channel) || t("channel {number}", { number: channel }) : ""))],
    [t("Method"), text(line => word(line.method, METHODS))],
    [t("Account at the provider"), text(line => line.account)],
    [t("Transaction ID"), text(line => line.transaction_id)],
    [t("Refund or share ID"), text(line => line.out_refund_no)],
    [t("Our ID at the provider"), text(line => line.refund_no ?? line.charge_no)],
    [t("Provider's transaction ID"), text(line => line.channel_ref)],
    [t("Capture ID"), text(line => line.capture_ref)],
    [t("Receiver"), text(line => line.receiver)],
    [t("Reason"), text(line => word(line.reason, REASONS))],
    [t("Note"), text(line => line.refund_reason)],
    [t("Store"), text(line => line.tags?.store)],
    [t("Tags"), text(({ tags }) => (tags ? Object.entries(tags).map(pair => pair.join(": ")).join(" | ") : t("Tags unknown")))],
    [`${t("Accepted")} (${in_zone})`, line => time(line.created_at)],
    [t("Scene"), text(line => word(line.scene, SCENES))],
  ];
}

/** Every record that matches a view's filters, oldest first. @param {Query} query */
export async function payments_file(query) {
  const filter = parameters(query), lines = /** @type {Line[]} */ ([]);
  const headers = await scan(filter, line => {
    if (lines.push(line) > RECORDS_MAX) throw new Failure("input", t("More than {most} records match. Choose fewer days", { most: number(RECORDS_MAX) }));
  });
  lines.sort((a, b) => time_of(a) - time_of(b));
  await add_refunds(lines.filter(line => line.state === "PAID"), filter);
  /** @type {[Map<string, string>, { channel: number, name: string }[]]} */
  const [merchants, channels] = await Promise.all([merchant_names(lines.map(line => line.mch_id)), get("/v1/channel")]);
  const zone = query.utc_offset || ZONE, all = columns(zone, merchants, new Map(channels.map(({ channel, name }) => [channel, name])));
  // Joining each row at once frees its cells.
  const csv = csv_file([all.map(([heading]) => text_cell(heading)), ...lines.map(line => [all.map(([, cell]) => cell(line)).join(",")])]);
  const as_of = time_format(zone)(Number(headers.get("payswitch-as-of"))).replace(" ", "_").replaceAll(":", "");
  return new File([csv], file_name("payments", query).replace(/\.csv$/, `_as-of_${as_of}.csv`), { type: csv.type });
}
