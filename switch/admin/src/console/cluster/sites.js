// The sites, the shards that each leads, and the drain of a site.

import { html, nothing } from "./lit-html.js";
import { Failure, get, may_change, post } from "./api.js";
import { ask } from "./dialog.js";
import { capital, clock, duration, ms, number, sentence } from "./format.js";
import { by_code, t } from "./language.js";
import { answer, is_fresh, last_step, samples, silent_ms } from "./live.js";
import { aside, badge, card, facts, heading, succeeded, table, translated } from "./parts.js";
import { word } from "./words.js";

/** @import { Reach, Shard, SiteState } from "./live.js" */

/** @param {SiteState} site */
function condition({ site, state, away_since_ms, disk_hung }) {
  if (state === "away") return badge(away_since_ms ? t("Down since {time}", { time: clock(away_since_ms) }) : t("Down"), "bad");
  if (disk_hung) return badge(t("Disk hangs"), "bad");
  if (state === "drained") return badge(t("Drained"), "wait");
  if (state === "witness") return badge(t("Witness"), "good");
  if (state === "no_member") return badge(t("Not a member"), "soft");
  return samples.get(site)?.status.ready === false ? badge(t("Not ready"), "bad") : badge(t("Serving"), "good");
}

/** @param {SiteState} of */
function figures({ site, state, leads, lag_s }) {
  /** @type {[string, string]} */
  const lag = [t("Replication lag"), lag_s === undefined ? "" : duration(lag_s)];
  const sample = samples.get(site), step = last_step(site);
  if (state === "away") return html`<p class="soft">${leads ? t("The site is not responding.") : t("The site is not responding, and leads no shards.")} ${t("Restart it, or check the network.")}</p>${facts([lag])}`;
  if (!sample || !is_fresh(site)) {
    const why = answer?.others.find(other => other.site === site)?.why ?? t("no response");
    return html`${facts([[t("Shards led"), number(leads)], lag])}${aside(t("No metrics: {why}", { why }))}`;
  }
  const { status: { log, version, uptime_s }, most_refused } = sample;
  const per_second = (/** @type {"answers" | "refusals"} */ of) => (step ? number(+(step[of] / step.seconds).toFixed(step[of] < 100 * step.seconds ? 1 : 0)) : "–");
  return facts([
    [t("Shards led"), number(leads)],
    [t("Responses per second"), per_second("answers")],
    [t("Rejections per second"), per_second("refusals")],
    [t("Top rejection reason, last minute"), most_refused && (by_code(`rejection.${most_refused}`) || word(most_refused))],
    [t("Free disk space"), `${number(Math.round(log.disk_free_bytes / 2 ** 30))} GiB`],
    [t("Write latency, p99"), ms(log.fsync_us_p99 == null ? null : log.fsync_us_p99 / 1000)],
    lag,
    [t("Uptime"), duration(uptime_s)],
    [t("Version"), version],
  ]);
}

/** @param {SiteState} site @param {unknown} control */
export const site_card = (site, control = nothing) =>
  card(t("Site {site}", { site: site.site }), html`${figures(site)}${control}`, condition(site));

/** @param {number} site @param {boolean} drained */
function drain(site, drained) {
  let may_force = false;
  const request = (/** @type {Query} */ { force }) => ({ site, drained, ...(force ? { force: true } : {}) });
  const warned = (/** @type {unknown} */ text, /** @type {string | undefined} */ warning) =>
    (warning ? html`<span>${text}<br><b>${translated(by_code("site.needed", { site }), sentence(warning))}</b></span>` : text);
  ask({
    title: drained ? t("Drain site {site}?", { site }) : t("Undrain site {site}?", { site }),
    action: drained ? t("Drain site {site}", { site }) : t("Undrain site {site}", { site }),
    is_grave: drained,
    body: () => (may_force ? html`<label class="choice"><input type="checkbox" name="force"><span>${t("Force the drain, although payments will be rejected")}</span></label>` : undefined),
    preview: async values => {
      const { text, refused, needs_force, warning } = await get("/v1/drain", request(values));
      may_force ||= Boolean(needs_force);
      if (refused) throw new Failure("refused", refused, 409, needs_force ?? "last_site");
      return warned(translated(by_code(drained ? "site.drain" : "site.undrain", { site }), sentence(text)), warning);
    },
    run: async values => {
      const { done, outcome, warning } = await post("/v1/drain?wait=true", request(values));
      const text = [done, outcome?.text].filter(Boolean).map(sentence).join(" ");
      return outcome?.left || warning ? ["wait", warned(translated(by_code("done.warning"), text), warning)] : succeeded(text);
    },
  });
}

/** @param {SiteState} of */
function control({ site, state }) {
  if (!may_change() || state === "witness" || state === "no_member") return nothing;
  const is_drained = answer?.own.status.drained.includes(site);
  return html`<div class="actions"><button @click=${() => drain(site, !is_drained)}>${is_drained ? t("Undrain site {site}", { site }) : t("Drain site {site}", { site })}</button></div>`;
}

/** @param {Shard[]} shards @param {SiteState[]} sites */
function tiles(shards, sites) {
  const tile = (/** @type {Shard} */ { shard, leader, open, manual }) =>
    html`<li class=${leader ? `c${(leader - 1) % 5 + 1}` : "bad"} tabindex="-1" title=${t("Shard {shard}: {open} open, {manual} to decide", { shard, open: number(open), manual: number(manual) })}>${shard}</li>`;
  const row = (/** @type {number} */ site) => {
    const led = shards.filter(({ leader }) => leader === site);
    if (!site && !led.length) return nothing;
    return html`<dt>${site ? t("Site {site}", { site }) : t("No leader")}</dt><dd>${led.length ? html`<ul class="tiles">${led.map(tile)}</ul>` : html`<span class="soft">${t("None")}</span>`}</dd>`;
  };
  return html`<p class="soft">${t("A shard is a group of merchants. Every site has a replica, and the leader processes their payments.")}</p>
    <dl class="leaders">${[0, ...sites.map(({ site }) => site)].map(row)}</dl>`;
}

/** Who reaches whom. A site that is cut off from this one may still report through its admin port. @param {SiteState[]} sites */
function reach(sites) {
  const members = sites.filter(({ state }) => state !== "no_member");
  const rows = members.flatMap(({ site }) =>
    (is_fresh(site) ? samples.get(site) : answer?.own)?.status.reach?.find(row => row.site === site) ?? []);
  const link = (/** @type {Reach} */ row, /** @type {number} */ site) => {
    const found = row.links.find(({ to }) => to === site);
    return found ? badge(by_code(`link.${found.via ? "relayed" : found.cause ?? (found.up ? "up" : "down")}`, { via: found.via }) || capital(found.text),
      !found.up ? "bad" : found.via || found.cause ? "wait" : "good") : "–";
  };
  return rows.length ? card(t("Connectivity"), table([
    { name: t("From site"), cell: row => t("Site {site}", { site: row.site }), kind: "whole" },
    ...members.map(({ site }) => ({ name: t("To site {site}", { site }), cell: (/** @type {Reach} */ row) => link(row, site) })),
    { name: t("Unreachable channels"), cell: row => (row.unreachable_channels.length ? badge(row.unreachable_channels.join(", "), "bad") : "–") },
    { name: t("Gateway connections"), cell: row => (row.gateways_missing ? badge(t("Missing"), "wait") : number(row.gateways)) },
  ], rows)) : nothing;
}

/** @returns {Page} */
export function open() {
  const view = () => {
    const status = answer?.own.status;
    const lead = status?.sites.length === 1 ? t("This is the only site, so failover is not possible.")
      : t("Drain a site to move its shards to the other sites without failing payments.");
    return html`${heading(t("Sites"))}
      <p class="lead">${lead}</p>
      ${status ? html`<div class="stack ${silent_ms ? "old" : ""}">
        <section class="sites" aria-label=${t("Sites")}>${status.sites.map(site => site_card(site, control(site)))}</section>
        ${reach(status.sites)}
        ${card(t("Shards by leader"), tiles(status.shards, status.sites))}</div>` : nothing}`;
  };
  return { title: t("Sites"), view };
}
