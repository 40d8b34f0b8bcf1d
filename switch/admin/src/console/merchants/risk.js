// What the risk rules know of one merchant: today beside its mean day, and their findings.

import { html, nothing } from "./lit-html.js";
import { get, watch } from "./api.js";
import { capital, clock, count, money } from "./format.js";
import { by_code, rich, t } from "./language.js";
import { aside, card, facts, loaded, table, time } from "./parts.js";
import { word } from "./words.js";

/**
 * @typedef {{ currency: string, sum: number, count: number, days: number, mean_sum: number, mean_count: number }} Means
 * @typedef {{ at_ms: number, rule: string, figures: Record<string, any>, figures_text: string, outcome: string, outcome_text: string }} Finding
 * @typedef {{ as_of?: number, modes: Record<string, string>, findings: Finding[], more: boolean, means: Means[] }} Report
 */

/** The operator that freezes name. */
export const WATCHER = "risk.watcher";
const FINDINGS_MAX = 10;
/** What each rule finds. @type {Record<string, string>} */
const RULES = {
  addresses: t("if payers at a till come from many networks"),
  cards: t("if one payer has many declined cards"),
  device: t("if one device pays at many merchants"),
  night: t("if there are many small payments at night"),
  takings: t("if today is far above the daily average"),
};
const MODES = { observe: t("Only records a finding"), alarm: t("Raises an alarm"), freeze: t("Freezes the merchant") };

/** @param {string} rule */
const rule_name = rule => by_code(`rule.${rule}`) || capital(rule);

/** @param {Report["modes"]} modes */
const rule_list = modes =>
  facts(Object.entries(modes).map(([rule, mode]) => [rule_name(rule), html`${word(mode, MODES)}${aside(RULES[rule])}`]));

/** @param {Means[]} means */
const mean_table = means => table([
  { name: t("Gross today"), cell: day => html`${money(day.sum, day.currency)}${aside(count(day.count, "payment"))}` },
  { name: t("Daily average"), cell: ({ days, mean_sum, mean_count, currency }) =>
    (days ? html`${money(mean_sum, currency)}${aside(t("{payments}, over {days}", { payments: count(mean_count, "payment"), days: count(days, "day") }))}` : t("None yet")) },
], means);

/** @param {Finding} finding */
function evidence({ figures, figures_text }) {
  const { kind, currency, today, mean, device } = figures;
  const amounts = kind === "sum" ? { today: money(today, currency), mean: money(mean, currency) } : {};
  return by_code(`figures.${kind}`, { ...figures, ...amounts, device: device?.toString(16).padStart(8, "0") }) || figures_text;
}

/** @param {Finding[]} findings */
const finding_table = findings => table([
  { name: t("Finding"), cell: finding => html`${rule_name(finding.rule)}: ${evidence(finding)}${aside(time(finding.at_ms))}` },
  { name: t("Outcome"), cell: ({ outcome, outcome_text }) => by_code(`risk.${outcome}`) || capital(outcome_text) },
], findings);

/** @param {Report} report */
const shown = ({ as_of, modes, findings, more, means }) => html`
  ${findings.length ? finding_table(findings) : html`<p class="soft">${t("No findings since this site started.")}</p>`}
  ${more ? html`<p class="soft">${rich("{command} lists earlier ones.", { command: html`<code>payswitch admin risk</code>` })}</p>` : nothing}
  ${means.length ? mean_table(means) : nothing}
  ${rule_list(modes)}
  <small>${as_of ? t("Payments are counted up to {time}.", { time: clock(as_of) }) : t("Some payments have not been counted yet.")}</small>`;

/** The view of a merchant's card. A site without books has none. @param {string} mch @param {AbortSignal} signal */
export function risk_card(mch, signal) {
  /** @type {Watched<Report>} */
  const watched = watch(signal, () => get("/v1/risk", { mch, cards: "true", limit: FINDINGS_MAX }, signal), () => 3000);
  return () => (watched.failure?.code === "no_books" ? nothing : card(t("Risk rules"), loaded(watched, shown)));
}
