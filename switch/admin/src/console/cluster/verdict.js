// The one sentence that says whether payments flow, and what is wrong.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { capital, clock } from "./format.js";
import { by_code, rich, t } from "./language.js";
import { alarms, answer, answered_ms, is_fresh, raised, samples, silent_ms } from "./live.js";
import { aside, copyable, merchant_link } from "./parts.js";
import { METHODS, SERVICES, word } from "./words.js";

/** @typedef {ReturnType<typeof alarms>[0]} Alarm */

/** Alarms that mean that payments fail, whatever else works. */
const FAILING = ["ShardWithoutLeader", "NotSent"];
/** Alarms whose detail begins with a merchant ID. */
const OF_MERCHANT = ["MerchantFrozen", "RiskFound"];

/** The values in an alarm's translation. A link's cause comes in English, as in `UDP blocked`. @param {Alarm} alarm */
function values({ labels }) {
  const cause = (labels.cause ?? "down").toLowerCase().replace(/^(link|handshake) /, "").replace(" ", "_");
  return { ...labels, cause: by_code(`link.${cause}`) || labels.cause, rule: by_code(`rule.${labels.rule}`) || labels.rule };
}

/** @param {Alarm} alarm */
function trouble(alarm) {
  const { name, text, since_ms, also, also_channels, detail = "" } = alarm;
  const mch = OF_MERCHANT.includes(name) && /^[\w-]+/.exec(detail)?.[0];
  const translation = by_code(`alarm.${name}`, values(alarm));
  const what = t("{alarm} (since {time}).", { alarm: translation || capital(text), time: clock(since_ms) });
  const others = [also_channels.length && t("Also at channel {channels}.", { channels: also_channels.join(", ") }), also.length && t("Also at site {sites}.", { sites: also.join(", ") })];
  return html`${what}${mch ? html` ${merchant_link(mch)}` : nothing}${others.filter(Boolean).map(it => ` ${it}`)}${aside(translation && detail)}`;
}

/** A drain raises no alarm, but a forgotten one costs a site. */
function drained_sites() {
  const sites = answer?.own.status.drained.join(", ");
  return sites && t("Site {sites} is drained, and leads no shards until it is undrained.", { sites });
}

/** Where its command is to be run. @param {Alarm} alarm */
const where = ({ command }) => (command.startsWith("payswitch admin") ? t("at any site") : t("on that site's host"));

/** Where the runbook explains an alarm. @param {Alarm} alarm */
function runbook({ name }) {
  const words = name.split(/(?=[A-Z])/).map(word => word.toLowerCase());
  return html`<a href=${address("runbook", { at: words.join("-") })}>${t("Runbook: {section}", { section: capital(words.join(" ")) })}</a>
    ${name === "Manual" ? html`· <a href=${address("decide")}>${t("Decide in the console")}</a>` : nothing}
    ${name.startsWith("Bill") ? html`· <a href=${address("bills")}>${t("Reconciliation")}</a>` : nothing}`;
}

/** @param {number} site */
function takes_payments(site) {
  const status = samples.get(site)?.status;
  return is_fresh(site) && status?.ready && status.channels.some((it) => it.up && !it.drained && !it.unrouted);
}

/** @param {{ wallet: string | null, methods: string[] }} payments */
function unserved({ wallet, methods }) {
  const names = methods.map(it => word(it, METHODS)).join(", ");
  return wallet ? `${word(wallet, SERVICES)} (${names})` : names;
}

/** The sentence with its tone, and a mark for the tab's title. */
export function verdict() {
  if (silent_ms) {
    const who = answer ? t("Site {site}, which serves this page,", { site: answer.own.status.site }) : t("The site that serves this page");
    return { tone: "bad", mark: "✕ ", text: t("{who} has not responded since {time}.", { who, time: clock(silent_ms) }) };
  }
  if (!answer) return undefined;
  const [first] = alarms(), drained = drained_sites();
  const is_flowing = [...samples.keys()].some(takes_payments) && !raised().some(({ name }) => FAILING.includes(name));
  const lost = answer.own.status.unserved?.map(unserved).join("; ");
  const flow = lost ? t("Some payments have no channel: {lost}.", { lost }) : t("Payments are operational.");
  const calm = is_flowing ? drained || t("No active alarms.") : t("No ready site has an available channel.");
  return {
    tone: !is_flowing || first?.severity === "page" ? "bad" : first || lost || drained ? "wait" : "good",
    mark: !is_flowing ? "✕ " : first || lost || drained ? "! " : "",
    text: html`${is_flowing ? flow : t("Payments are failing.")} ${first ? trouble(first) : calm}`,
  };
}

/** Where the other sites' pages are. */
function elsewhere() {
  const pages = (answer?.others ?? []).flatMap(({ site, machine }) => {
    const listen = samples.get(site)?.listen.replace("127.0.0.1:", "localhost:");
    if (!listen) return [];
    const is_here = /^(127\.|localhost$|\[?::1)/.test(machine);
    return [html`<li><a href="http://${listen}/">${t("site {site}", { site })}: http://${listen}/</a>${is_here ? nothing : ` (${machine})`}</li>`];
  });
  return html`${answer ? html`<p>${t("Last updated {time}.", { time: clock(answered_ms) })}</p>` : nothing}
    ${pages.length ? html`<p>${t("Open another site's console:")}</p><ul>${pages}</ul>` : nothing}`;
}

function troubles() {
  const [first, ...more] = alarms(), drained = drained_sites();
  const undrain = drained ? html`<li>${first ? drained : nothing} <a href=${address("sites")}>${t("Sites")}</a></li>` : nothing;
  if (!first) return drained ? html`<ul class="troubles">${undrain}</ul>` : nothing;
  return html`<ul class="troubles"><li>${rich("First, run {command} {where}.", { where: where(first), command: copyable(first.command) })} ${runbook(first)}</li>
    ${more.map(alarm => html`<li>${trouble(alarm)} ${capital(where(alarm))}: ${copyable(alarm.command)} ${runbook(alarm)}</li>`)}${undrain}</ul>`;
}

/** The head of the overview: the sentence, and all that is wrong. */
export function verdict_in_full() {
  const { tone, text } = verdict() ?? { tone: "soft", text: t("Checking the sites…") };
  return html`<div class="verdict ${tone}"><h1 aria-live="polite">${text}</h1>${silent_ms ? elsewhere() : troubles()}</div>`;
}

/** The sentence for every other page, while something is wrong. */
export function verdict_in_short() {
  const now = verdict();
  if (!now || now.tone === "good") return nothing;
  return html`<div class="banner ${now.tone}" role="status"><p>${now.text} <a href="#/overview">${t("What to do")}</a></p></div>`;
}
