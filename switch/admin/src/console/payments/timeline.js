// A payment's records. The site describes them in English, and their codes give the translation.

import { html, nothing } from "./lit-html.js";
import { money } from "./format.js";
import { by_code, t } from "./language.js";
import { aside, time, written } from "./parts.js";
import { FOLLOW_UPS, ORIGINS, REASONS, word } from "./words.js";

/** @typedef {{ kind: string } & Record<string, any>} Fields A record, as `payswitch log dump` prints it. */

/** What tells the records of one kind apart. @type {Record<string, (fields: Fields, is_authorisation: boolean) => string>} */
const VARIANTS = {
  begin: (_, is_authorisation) => (is_authorisation ? "authorise" : "pay"),
  awaiting: (_, is_authorisation) => (is_authorisation ? "capture" : "payer"),
  end: ({ ending }) => ending,
  cancel: ({ cause }) => cause,
  refund: ({ operator, out_refund_no, origin }) => (origin ? (operator ? "recorded" : "reported") : operator ? "staff" : out_refund_no ? "merchant" : "other"),
  refund_end: ({ ending }) => ending,
  delivered: ({ taken }) => (taken ? "yes" : "no"),
  decided: ({ refund, success, give_back }) => `${refund ? "refund" : "charge"}.${give_back ? "back" : success ? "yes" : "no"}`,
};

/** Empty if the site's own sentence must be shown. @param {Story} story @param {Fields} fields @param {Fields[]} all */
function translation(story, fields, all) {
  const start = all.find(({ kind, ordinal }) => kind === "refund" && ordinal === fields.ordinal);
  const begin = all.find(({ kind }) => kind === "begin"), is_follow_up = fields.kind.startsWith("refund") || fields.refund;
  // The log may no longer have the record that says what this one is about.
  if (!(is_follow_up ? start : begin)) return "";
  const subject = is_follow_up && start ? start : fields, reason = word(fields.reason ?? "NONE", REASONS);
  const variant = VARIANTS[fields.kind]?.(fields, !!begin?.authorise);
  const text = by_code(`record.${fields.kind}${variant ? `.${variant}` : ""}`, {
    channel: story.attempts.find(({ ordinal }) => ordinal === subject.attempt)?.channel_name,
    amount: subject.for === "FINISH" ? "" : money(subject.moved || subject.amount || story.amount, story.currency),
    what: ORIGINS[subject.origin] ?? FOLLOW_UPS[subject.for],
    ordinal: fields.attempt,
    id: subject.out_refund_no && subject.for !== "FINISH" && subject.for !== "CAPTURE" ? by_code("record.id", { id: subject.out_refund_no }) : "",
    who: [fields.operator, fields.second].filter(Boolean).join(t(" and ")),
    reason: reason && by_code("record.reason", { reason }),
  });
  return text && text + (fields.kind === "noted" ? "" : by_code(`record.order.${fields.order_state}`));
}

/** @param {Story} story */
export function timeline(story) {
  const { records, answers = [], beginning_gone, excerpt } = story, all = records.map(({ text }) => JSON.parse(text));
  const entries = [
    ...records.map(({ at_ms, sentence }, at) => ({ at_ms, text: html`${translation(story, all[at], all) || sentence}` })),
    ...answers.map(({ at_ms, channel, text }) => ({ at_ms, text: html`${t("{channel} responded:", { channel })}${aside(written(text))}` })),
  ];
  // Records keep the log's order, whatever the leaders' clocks said.
  if (answers.length) entries.sort((a, b) => a.at_ms - b.at_ms);
  const gap = beginning_gone ? t("The earliest records have been deleted from the log.") : excerpt && t("Some records may be missing.");
  return html`${gap ? html`<p class="soft">${gap} ${t("State and amounts are complete.")}</p>` : nothing}
    <ol class="line">${entries.map(({ at_ms, text }) => html`<li>${time(at_ms)}<div>${text}</div></li>`)}</ol>`;
}
