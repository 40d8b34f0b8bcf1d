// What the sites say, kept over the answers of `/v1/live`, and figures made of it.

import { Failure, get, session } from "./api.js";
import { t } from "./language.js";
import { redraw } from "./redraw.js";

/**
 * @typedef {{ at_s: number, seconds: number, answers: number, refusals: number, times: number[] }} Step
 * @typedef {{ name: string, severity: "page" | "ticket", text: string, since_ms: number, command: string,
 *   labels: Record<string, string>, detail?: string }} Alarm
 * @typedef {{ site: number, state: string, away_since_ms?: number, leads: number, disk_hung: boolean, lag_s?: number }} SiteState
 * @typedef {{ to: number, up: boolean, via?: number, cause?: string, text: string }} Link
 * @typedef {{ site: number, links: Link[], unreachable_channels: string[], gateways: number, gateways_missing: boolean }} Reach
 * @typedef {{ shard: number, leader: number, orders: number, open: number, in_doubt: number, manual: number }} Shard
 * @typedef {{ number: number, name: string, up: boolean, in_flight: number, unanswered: number, misfit?: string, account_set?: string,
 *   load?: { limit: string, percent: number, full: boolean, merchants: { mch: string, requested: number, admitted: number }[] },
 *   drained?: { operator: string, since_ms: number }, unrouted: boolean, undecryptable_accounts?: string[], rejected_app_secrets?: Record<string, number> }} Channel
 * @typedef {{ shown_to: string, refused?: string, ends_at_ms: number | null, authority_ends_at_ms: number | null }} Certificate
 * @typedef {{ site: number, cluster: string, version: string, uptime_s: number, ready: boolean, reason: string, sites: SiteState[],
 *   drained: number[], shards: Shard[], channels: Channel[], certificates: Certificate[], alarms: Alarm[], connections: number,
 *   reach?: Reach[], log: { disk_free_bytes: number, fsync_us_p99: number | null },
 *   unserved?: { wallet: string | null, methods: string[] }[] }} Status
 * @typedef {{ channel: string, recent: [number, number], hour_before: [number, number] }} Approvals
 * @typedef {{ at_ms: number, text: string, peer: number | null }} Event
 * @typedef {{ listen: string, status: Status, steps: Step[], most_refused: string | null, approvals: Approvals[],
 *   events: Event[] }} Sample
 * @typedef {{ site: number, machine: string, sample?: Sample, why?: string }} Other
 * @typedef {{ own: Sample, others: Other[] }} Answer
 */

/** Seconds that the charts span, and those of one step. */
const SPAN_S = 900, STEP_S = 5;
/** The answers that a point of a chart should rest on, and the most steps that it takes in for that. */
const POINT_ANSWERS = 500, POINT_STEPS_MAX = 6;
/** Between two questions, and longest wait for an answer: a dead site is said within 2 s. */
const PAUSE_MS = 700, ANSWER_MAX_MS = 1200;
/** A slow connection gets a multiple of its last request's time, or the site would always seem down. */
const SLOW_FACTOR = 3, SLOW_MAX_MS = 10_000;
let timeout_ms = ANSWER_MAX_MS;

/** The last sample of each site, by number. @type {Map<number, Sample>} */
export const samples = new Map();
/** Steps by their time, then by site. @type {Map<number, Map<number, Step>>} */
const steps = new Map();
/** The last answer. @type {Answer | undefined} */
export let answer;
/** When the site last answered, and since when it does not (0: it does). */
export let answered_ms = 0, silent_ms = 0;
/** Why the site answers and tells nothing, as its port for other machines does without a session. @type {Failure | undefined} */
export let refusal;

/** Whether a site has answered for the first time: its past is asked for next. */
let is_new = true;

/** Takes an answer in. @param {Answer} fresh */
function take(fresh) {
  answer = fresh;
  is_new = fresh.others.some(other => other.sample && !samples.has(other.site));
  for (const sample of [fresh.own, ...fresh.others.flatMap(other => other.sample ?? [])]) {
    const site = sample.status.site;
    samples.set(site, sample);
    for (const step of sample.steps) {
      const at = Math.floor(step.at_s / STEP_S) * STEP_S;
      if (!steps.has(at)) steps.set(at, new Map());
      steps.get(at)?.set(site, step);
    }
  }
  const newest = Math.max(...steps.keys());
  for (const at of steps.keys()) if (at <= newest - SPAN_S) steps.delete(at);
}

/** From which second on the next answer shall tell: a site may be some steps behind. */
const since = () => (steps.size && !is_new ? Math.max(...steps.keys()) - 4 * STEP_S : 0);

async function ask() {
  const began = performance.now();
  try {
    take(await get("/v1/live", { since: since() }, AbortSignal.timeout(timeout_ms)));
    [answered_ms, silent_ms, refusal] = [Date.now(), 0, undefined];
  } catch (error) {
    const failure = Failure.of(error);
    if ([401, 403].includes(failure.status)) [refusal, answer, silent_ms] = [failure, undefined, 0];
    else silent_ms ||= Date.now();
  }
  timeout_ms = Math.min(SLOW_MAX_MS, Math.max(ANSWER_MAX_MS, SLOW_FACTOR * Math.round(performance.now() - began)));
  redraw();
}

/** Asks again and again, while somebody looks and an answer is to be had. */
export async function follow() {
  for (;;) {
    const is_shut_out = refusal?.status === 403 || (refusal?.code === "login_required" && !session());
    if (!document.hidden && !is_shut_out) await ask();
    await new Promise(done => setTimeout(done, PAUSE_MS));
  }
}

/** How many payments wait for operators. */
export const to_decide = () => (answer?.own.status.shards ?? []).reduce((sum, { manual }) => sum + manual, 0);

/** The channels that the site has. */
export const channels = () => answer?.own.status.channels ?? [];

/** The channels that the log knows, including those that this site no longer has. @type {{ channel: number, name: string }[] | undefined} */
let logged_channels;

async function load_logged_channels() {
  logged_channels = [];
  // Without them, a removed channel is shown by its ID.
  logged_channels = await get("/v1/channel").catch(() => []);
  redraw();
}

/** @param {number | string} number */
export function channel_name(number) {
  const known = channels().find(it => it.number === Number(number)) ?? logged_channels?.find(it => it.channel === Number(number));
  if (!known && !logged_channels && session()) load_logged_channels();
  return known?.name || t("channel {number}", { number });
}

/** Whether a site's sample is of the last answer. @param {number} site */
export const is_fresh = site =>
  answer?.own.status.site === site || !!answer?.others.some(other => other.site === site && other.sample);

/** The last step of a site. @param {number} site */
export const last_step = site => samples.get(site)?.steps.at(-1) ?? [...steps.values()].reverse().find(at => at.has(site))?.get(site);

/** The time that the share `q` of all pays did not exceed, milliseconds. @param {Step[]} of @param {number} q */
function quantile(of, q) {
  /** @type {Map<number, number>} */
  const counts = new Map();
  for (const { times } of of) for (let i = 0; i < times.length; i += 2) counts.set(times[i], (counts.get(times[i]) ?? 0) + times[i + 1]);
  let rank = q * [...counts.values()].reduce((sum, count) => sum + count, 0);
  for (const [upto, count] of [...counts].sort(([a], [b]) => a - b)) if ((rank -= count) <= 0) return upto / 1000;
  return null;
}

/** Quantiles over the whole span. @returns {[number | null, number | null]} */
export function latency() {
  const all = [...steps.values()].flatMap(at => [...at.values()]);
  return [quantile(all, 0.5), quantile(all, 0.99)];
}

/** Columns for the charts: times, answers per second of all sites and of each, p50, p99. @param {number[]} sites */
export function series(sites) {
  const times = [...steps.keys()].sort((a, b) => a - b);
  /** @type {Map<number, Step>[]} */
  const at = times.map(time => steps.get(time) ?? new Map());
  // A step with few answers is mostly chance, so a point then takes in the steps before it.
  const answers = at.flatMap(of => [...of.values()]).reduce((sum, step) => sum + step.answers, 0);
  const width = Math.min(POINT_STEPS_MAX, Math.ceil(POINT_ANSWERS * at.length / answers));
  const behind = (/** @type {number} */ index) => at.slice(Math.max(0, index + 1 - width), index + 1);
  const rates = sites.map(site => at.map((of, index) => {
    if (!of.has(site)) return null;
    const own = behind(index).flatMap(earlier => earlier.get(site) ?? []);
    return own.reduce((sum, step) => sum + step.answers, 0) / own.reduce((sum, step) => sum + step.seconds, 0);
  }));
  // The newest step of a site may still be to come, and would look like a fall.
  const total = at.map((of, index) =>
    (index === at.length - 1 && of.size < at[index - 1]?.size ? null : rates.reduce((sum, line) => sum + (line[index] ?? 0), 0)));
  const time = (/** @type {number} */ q) => at.map((_, index) => quantile(behind(index).flatMap(of => [...of.values()]), q));
  return { rates: [times, total, ...rates], latency: [times, time(0.5), time(0.99)] };
}

/** A site that this one reaches is not down, whatever `site` reports. @param {Alarm} alarm @param {number} site */
function seen_from_here(alarm, site) {
  if (alarm.name !== "SiteAway") return alarm;
  const { peer } = alarm.labels;
  if (!answer?.own.status.sites.some(it => `${it.site}` === peer && it.state !== "away")) return alarm;
  const text = `site ${site} cannot reach site ${peer}`, command = "journalctl -u payswitch -r -g 'peer site'";
  return { ...alarm, name: "LinkDown", text, command, labels: { site: `${site}`, peer } };
}

/** Alarms that a channel's outage raises besides its own. */
const OUTAGE_EFFECTS = ["NotSent", "ApprovalsFell", "ChannelFull", "CallbacksMissing"];
/** Alarms whose detail is each site's own measure of one problem. */
const MEASURED = ["ChannelDown", "BacklogOld", "InDoubtTooLong", "EventsUnsubscribed"];

/** Equal for alarms that differ only in their site and channel. @param {Alarm} alarm */
const problem_of = ({ name, text, labels, detail }) =>
  JSON.stringify([name, { ...labels, site: "", channel: "" }, name === "AccountOut" ? text.split(": ")[1] : MEASURED.includes(name) || detail]);

/** Every alarm of every site. What a site said before it went away may have ended since. */
export const raised = () => [...samples].flatMap(([site, { status }]) => (is_fresh(site) ? status.alarms.map(alarm => seen_from_here(alarm, site)) : []));

/** @template T @param {T[]} all @param {(item: T) => string} key @returns {T[][]} */
function groups(all, key) {
  const map = new Map();
  for (const item of all) map.set(key(item), [...(map.get(key(item)) ?? []), item]);
  return [...map.values()];
}

/** Each problem once, the most urgent first. `also` and `also_channels` have the other sites and channels that share it. */
export function alarms() {
  const all = raised(), outages = all.filter(({ name }) => name === "ChannelDown").map(({ labels }) => labels);
  const causes = all.filter(({ name, labels: { channel, site } }) =>
    !OUTAGE_EFFECTS.includes(name) || !outages.some(it => it.channel === channel && it.site === (site ?? it.site)));
  const by_channel = groups(causes, it => `${problem_of(it)} ${it.labels.channel}`)
    .map(same => ({ ...same[0], also: [...new Set(same.map(it => it.labels.site))].slice(1) }));
  return groups(by_channel, it => `${problem_of(it)} ${it.labels.site} ${it.also}`)
    .map(([first, ...others]) => ({ ...first, also_channels: others.map(it => it.labels.channel) }))
    .sort((a, b) => a.severity.localeCompare(b.severity));
}

/** The last 20 events of all sites, the newest first. */
export function events() {
  // All sites report an unreachable peer in the same words.
  const all = [...samples].flatMap(([site, { events }]) => events.map(({ at_ms, text, peer }) => ({ at_ms, text: peer === null ? `site ${site} ${text}` : text })));
  all.sort((a, b) => b.at_ms - a.at_ms);
  const is_first = (/** @type {Omit<Event, "peer">} */ event, /** @type {number} */ at) =>
    !all.slice(0, at).some(other => other.text === event.text && other.at_ms - event.at_ms < 5000);
  return all.filter(is_first).slice(0, 20);
}
