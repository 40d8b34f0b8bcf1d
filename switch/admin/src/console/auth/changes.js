// Who changed what and when: the operators' records that the books keep, each as a sentence.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { paged } from "./books.js";
import { clock, day_text, minute, moment, money, number, offset_text } from "./format.js";
import { rich, t } from "./language.js";
import { channel_name } from "./live.js";
import { limit_text } from "./merchant.js";
import { merchant_field, merchant_label } from "./names.js";
import { aside, empty, filter_form, heading, loaded, merchant_link, order_link, refresh_button, state, table, time, written } from "./parts.js";
import { AMOUNTS, ORIGINS, RATES, ROLES, set_name, word } from "./words.js";

/** @typedef {{ at_us: number, kind: string, operator?: string } & Record<string, any>} Change A record, as `payswitch log dump` prints it. */

/** One command may write the same record into every shard, within this time. */
const SAME_COMMAND_US = 10_000_000;
const SETTINGS = {
  name: t("Name"), token: t("API token"), webhook: t("Webhook"), alipay_token: t("Alipay authorisation"), store_profile: t("Merchant category code (MCC)"),
  code: t("Collection code"), store: t("Stores"), staff: t("Staff"), policy: t("Policy"), account_proposal: t("Proposed account"), receiver_request: t("Requested receiver change"),
};
const MEMBERS = { voter: t("voter"), learner: t("learner"), removed: t("removed") };

/** @param {Change} record */
function limits({ mch_id, until_ms, change, limits }) {
  const set = change ?? limits, currency = change?.currency ?? "";
  const values = Object.entries({ ...RATES, ...AMOUNTS }).filter(([key]) => key in set).map(([key, name]) => `${name}: ${limit_text({ key, currency }, set[key])}`);
  if (set.utc_offset_min != null) values.push(t("Days in UTC{offset}", { offset: offset_text(set.utc_offset_min) }));
  if (set.forget) values.unshift(t("No limits of its own for {currency}", { currency }));
  const changed = until_ms ? rich("Changed the limits of {merchant} until {time}", { merchant: merchant_link(mch_id), time: minute(until_ms) })
    : rich("Changed the limits of {merchant}", { merchant: merchant_link(mch_id) });
  return html`${changed}${aside(values.join(" · "))}`;
}

/** @param {Change} record */
const payment_of = ({ mch_id, out_trade_no }) => (!out_trade_no ? t("a payment") : rich("payment {order} of {merchant}",
  { order: order_link({ mch_id, out_trade_no }), merchant: merchant_link(mch_id) }));

/** @param {Change} record */
function decided(record) {
  const { refund, success, give_back, moved, currency } = record, amount = moved && currency ? money(moved, currency) : t("the money");
  const what = !success ? t("no money moved") : give_back ? t("{amount} moved, and is to be reversed", { amount }) : t("{amount} moved", { amount });
  const values = { payment: payment_of(record), what };
  return refund ? rich("Decided a refund, capture or share of {payment}: {what}", values) : rich("Decided {payment}: {what}", values);
}

/** A version moves from slot to slot, so a slot's removal counts only if none is set. @param {Change[]} slots */
function provider_keys(slots) {
  const { name, value, removed } = slots.find(it => !it.removed) ?? slots[slots.length - 1], [service, id, slot] = name.split("/");
  const account = `${set_name(service)} ${id}`;
  if (removed) return slot === "current" ? t("Removed the keys of {account}", { account }) : t("Discarded a change to the keys of {account}", { account });
  const { fingerprints, settings, removes } = JSON.parse(value);
  const title = slot === "proposed" ? t("Proposed a change to the keys of {account}", { account })
    : slot === "pending" ? t("Stored new keys for {account}", { account }) : t("Recorded the working keys of {account}", { account });
  return html`${title}${aside(removes ? t("remove the keys.") : Object.entries({ ...fingerprints, ...settings }).map(it => it.join(" ")).join(" · "))}`;
}

/** The accounts and settings in a record. @param {Change} record */
function settings({ accounts = [], settings = [] }) {
  const account = (/** @type {Change} */ { service, account }) => aside(`${set_name(service)}: ${account || t("removed")}`);
  const removal = (/** @type {string} */ kind) => (kind !== "account_proposal" ? t("removed") : accounts.length ? t("approved") : t("rejected"));
  const setting = (/** @type {Change} */ { kind, name, value, removed }) => (kind === "policy" && name === "portal-link"
    ? aside(`${t("Portal link")}: ${removed ? t("removed") : t("until {time}", { time: minute(Number(value.split("expires_ms=")[1])) })}`)
    : aside(written(`${`${word(kind, SETTINGS)} ${kind === "account_proposal" ? set_name(name) : name}`.trim()}: ${removed ? removal(kind) : setting_text(kind, value)}`)));
  return [...accounts.map(account), ...settings.map(setting)];
}

/** A proposal is stored as a setting, but changes nothing yet. @param {Change} record */
function settings_title({ mch_id, accounts = [], settings = [] }) {
  const is_platform = mch_id === "*", merchant = is_platform ? t("all merchants without their own") : merchant_link(mch_id);
  const proposal = settings.find((/** @type {Change} */ { kind }) => kind === "account_proposal");
  if (accounts.length) return is_platform ? t("Changed a default account") : rich("Changed an account of {merchant}", { merchant });
  if (proposal) return proposal.removed ? rich("Discarded a proposed account for {merchant}", { merchant }) : rich("Proposed an account for {merchant}", { merchant });
  return is_platform ? t("Changed the platform's settings") : rich("Changed the settings of {merchant}", { merchant });
}

/** @param {string} terms A collection code's, as they are stored. */
function code_text(terms) {
  if (/^(request=\S+ )?revoked_ms=/.test(terms)) return t("Revoked by the merchant");
  const [, tags, currency, min, max, ends_ms, store] =
    /^(?:request=\S+ )?(?:tags=(\S+) )?currency=(\w+) min=(\d+) max=(\d+) created_ms=\d+ ends_ms=(\d+) store=(.*)$/s.exec(terms) ?? [];
  if (!currency) return terms;
  const amount = money(BigInt(max), currency), end = Number(ends_ms) && t("until {time}", { time: minute(Number(ends_ms)) });
  return [store, min === max ? amount : t("up to {amount}", { amount }), end, ...(tags ?? "").split("&").map(decodeURIComponent)].filter(Boolean).join(" · ");
}

/** @param {string} kind @param {string} value Plain text, or JSON. */
function setting_text(kind, value) {
  if (kind === "account_proposal") return JSON.parse(value).account || t("no account");
  if (kind === "store_profile") return value.split("\n").filter(Boolean).join(" · ");
  if (kind === "code") return code_text(value);
  if (kind === "store") return t("Private code issued {time}", { time: minute(Number(value.split("issued_ms=")[1])) });
  if (kind === "name" || !value.startsWith("{")) return value || t("changed");
  const { label, role, disabled, keys, refund_limits = {} } = JSON.parse(value);
  const limits = Object.entries(refund_limits).map(([currency, limit]) => `${t("Refund limit")} ${money(limit, currency)}`);
  const parts = [kind === "token" && t("created"), label, role && word(role, ROLES), ...limits, keys && `${t("Passkeys")} ${keys.length}`, disabled && t("Disabled")];
  return parts.filter(Boolean).join(" · ") || t("changed");
}

/** These share the record of a refund. @type {Record<string, (record: Change) => unknown>} */
const FOLLOW_UP_SENTENCES = {
  CAPTURE: record => html`${rich("Requested a capture of {payment}", { payment: payment_of(record) })}${aside(money(record.amount, record.currency))}`,
  FINISH: record => rich("Requested to finish the sharing of {payment}", { payment: payment_of(record) }),
};

/** @type {Record<string, (record: Change) => unknown>} */
const SENTENCES = {
  decided,
  limits,
  limits_change: limits,
  link: ({ mch_id, out_trade_no, amount, currency }) => html`${rich("Created a payment link for {merchant}", { merchant: merchant_link(mch_id) })}
    ${aside(html`<a class="number" href=${address("search", { q: `${mch_id} ${out_trade_no}` })}>${out_trade_no}</a> · ${money(amount, currency)}`)}`,
  link_closed: ({ mch_id, out_trade_no }) => html`${rich("Closed a payment link of {merchant}", { merchant: merchant_link(mch_id) })}${aside(out_trade_no.slice(0, -2))}`,
  agreement_cancellation: ({ mch_id, out_trade_no, signing_id, sign_scene, account }) => html`${rich("Requested to cancel an agreement of {merchant}",
    { merchant: merchant_link(mch_id) })}${aside([out_trade_no, signing_id, sign_scene, account].filter(Boolean).join(" · "))}`,
  staff_close: record => rich("Requested to close or void {payment}", { payment: payment_of(record) }),
  staff_resend: record => rich("Resent an event of {payment}", { payment: payment_of(record) }),
  refund: record => FOLLOW_UP_SENTENCES[record.for]?.(record) ?? html`${record.origin ? rich("Recorded an external refund of {payment}", { payment: payment_of(record) })
    : rich("Requested a refund of {payment}", { payment: payment_of(record) })}
    ${aside([ORIGINS[record.origin], record.currency && money(record.amount, record.currency), record.out_refund_no].filter(Boolean).join(" · "))}`,
  merchant: record => (record.settings ? html`${rich("Created merchant {merchant}", { merchant: merchant_link(record.mch_id) })}${settings(record)}`
    : html`${rich("Added or updated merchant {merchant}", { merchant: merchant_link(record.mch_id) })} ${state(record.status.toLowerCase())}`),
  settings: record => (record.settings?.[0]?.kind === "provider_keys" ? provider_keys(record.settings) : html`${settings_title(record)}${settings(record)}`),
  suspended: ({ mch_id }) => rich("Suspended merchant {merchant}", { merchant: merchant_link(mch_id) }),
  resumed: ({ mch_id }) => rich("Resumed merchant {merchant}", { merchant: merchant_link(mch_id) }),
  account: record => SENTENCES.settings({ ...record, accounts: [record] }),
  acceptance: ({ day, service, account }) => html`${rich("Accepted the reconciliation of {day}",
    { day: html`<a href=${address("bills", { day, account })}>${day_text(day)}</a>` })}${aside(`${set_name(service)}: ${account}`)}`,
  bill_upload: ({ id, at_ms, replaced }) => html`${rich("Uploaded the bill of {day}", { day: html`<a href=${address("bill", id)}>${day_text(id.day)}</a>` })}
    ${aside([id.account, moment(at_ms), replaced && t("It replaced an earlier file.")].filter(Boolean).join(" · "))}`,
  site: ({ site, drained }) => (drained ? t("Drained site {site}", { site }) : t("Undrained site {site}", { site })),
  member: ({ site, member }) => (member ? t("Asked to add site {site}", { site }) : t("Asked to remove site {site}", { site })),
  members: ({ forced, changes }) => html`${forced ? t("Forced a new set of voting sites") : t("Changed the voting sites")}
    ${aside(changes.map((/** @type {Change} */ { site, becomes }) => `${t("Site {site}", { site })}: ${word(becomes, MEMBERS)}`).join(" · "))}`,
  channel: ({ channel, name, renames }) => (renames ? t("Renamed channel {channel} “{name}”", { channel, name }) : t("Named channel {channel} “{name}”", { channel, name })),
  channel_maintenance: ({ channel, scheduled, periods }) =>
    `${scheduled ? t("Maintenance") : t("Cancel maintenance")}: ${channel_name(channel)}, ${periods.map((/** @type {number[]} */ it) => it.map(moment).join(" – ")).join(", ")}`,
  channel_drain: ({ channel, drained }) => (drained ? t("Drained channel {name}", { name: channel_name(channel) }) : t("Undrained channel {name}", { name: channel_name(channel) })),
  sent_again: ({ event_id }) => t("Retried event {event_id}", { event_id }),
  level: ({ level }) => t("Raised the log's format to level {level}", { level }),
  restore: ({ step, channel }) => t("Restore step: {step}", { step: ["imported", "finish", "dismissed"].includes(step) ? `${step} (${channel_name(channel)})` : step }),
  ids: ({ first_id }) => t("Restarted IDs at {first} after a recovery", { first: number(first_id) }),
};

/** The records, without those that only repeat a command for another shard. @param {Change[]} records */
function commands(records) {
  /** When each kind of record was last seen, by shard. @type {Map<string, { at_us: number, shards: Set<number> }>} */
  const seen = new Map();
  return records.filter(({ at_us, shard, ...record }) => {
    const key = JSON.stringify({ ...record, block: 0, record: 0 }, (_, value) => (typeof value === "bigint" ? `${value}` : value));
    const known = seen.get(key);
    const repeats = known && known.at_us - at_us < SAME_COMMAND_US && !known.shards.has(shard);
    if (repeats) known.shards.add(shard);
    else seen.set(key, { at_us, shards: new Set([shard]) });
    return !repeats;
  });
}

/** An upload, acceptance or cancellation as a record of its own. Further settings in it only drop old acceptances. @param {Change} record @returns {Change} */
function unpacked(record) {
  const { kind, name, value } = record.settings?.[0] ?? {};
  if (kind === "bill_upload") return { ...record, ...JSON.parse(value), kind };
  if (kind === "policy" && name === "agreement-cancellation") return { ...record, ...JSON.parse(value), kind: "agreement_cancellation" };
  if (kind !== "acceptance") return record;
  const [day, service, account] = name.split(" ");
  return { ...record, kind, day, service, account, note: JSON.parse(value).note };
}

/** @param {Change} record */
const who = ({ operator, second }) => (operator ? [operator, second].filter(Boolean).join(t(" and ")) : t("payswitch itself"));
/** @param {Change} record */
const notes = ({ note, second_note, reason_text }) => [note, second_note, reason_text].filter(Boolean).map(text => html`<div>${written(text)}</div>`);

/** @param {Change[]} records */
const change_table = records => table([
  { name: t("When"), cell: record => time(record.at_us / 1000), kind: "more" },
  { name: t("Who"), cell: who, kind: "more" },
  { name: t("What"), cell: record => html`${SENTENCES[record.kind]?.(record) ?? word(record.kind)}
    <small class="aside less">${who(record)}, ${moment(record.at_us / 1000)}</small>` },
  { name: t("Note"), cell: notes },
], commands(records).map(unpacked));

/** @param {Visit} visit @returns {Page} */
export function open({ query: { mch }, signal }) {
  /** @type {ReturnType<typeof paged<Change>>} */
  const { watched, more } = paged(signal, "changes", () => ({ mch }));
  const view = () => html`${heading(t("Changes"), refresh_button())}
    ${filter_form("changes", html`
      ${merchant_field(mch)}<button>${t("Apply")}</button>`)}
    ${loaded(watched, ({ rows, as_of }) => html`<section class="card" aria-label=${t("Changes")}>
      ${rows.length ? change_table(rows) : empty(mch ? t("No changes for {mch}", { mch: merchant_label(mch) }) : t("No changes"), t("Decisions, limits, suspensions and drains appear here with their notes."))}
      <div class="foot"><small>${as_of ? t("Newest first, as of {time}.", { time: clock(as_of) }) : nothing}</small>${more()}</div></section>`)}`;
  return { title: t("Changes"), view };
}
