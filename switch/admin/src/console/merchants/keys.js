// An account's keys: their state, replacing them, and a second operator's approval.

import { html, nothing } from "./lit-html.js";
import { get, post, session, site_now } from "./api.js";
import { ask } from "./dialog.js";
import { date } from "./format.js";
import { key_fields, key_label, key_owner, probed, send_keys } from "./key_form.js";
import { t } from "./language.js";
import { aside, badge, change_button, facts, notice, posted } from "./parts.js";
import { key_warnings, trial } from "./trial.js";
import { set_name } from "./words.js";

/**
 * @typedef {{ service: string, account: string }} Account
 * @typedef {{ version: string, operator: string, fingerprints: Query, settings: Query, unprovable: string[], removes: boolean }} Version
 * @typedef {Account & { state: string, in_file: boolean, expires_ms: number | null, problems: string[], warnings: string[],
 *   current: Version | null, pending: Version | null, proposed: Version | null }} Keys
 */

const EXPIRES_SOON_MS = 30 * 86_400_000;
/** @type {Record<string, [string, Tone]>} */
const STATES = { active: [t("Active"), "good"], pending: [t("Keys pending"), "wait"], rejected: [t("Keys rejected"), "bad"], missing: [t("No keys"), "bad"] };

/** @param {Account} account */
export const account_name = ({ service, account }) => `${set_name(service)} ${account}`;
/** An Alipay seller's requests need its token, which no page has. @param {Account} account */
const can_test = ({ service, account }) => !(service.startsWith("alipay") && account.includes("/"));
/** @param {Account} account @param {AbortSignal} signal @returns {Promise<Keys>} */
export const load_keys = (account, signal) => get("/v1/account/keys", key_owner(account), signal);

/** @param {Account} account @param {string} version @param {boolean} tests @returns {Promise<Outcome>} */
async function outcome(account, version, tests) {
  const keys = await probed(account, version);
  const is_current = keys.current?.version === version;
  if (is_current && keys.problems.length) return ["bad", html`<span>${t("Keys rejected")}${keys.problems.map(aside)}</span>`];
  if (is_current) return ["good", t("The provider has accepted the new keys."), tests ? trial(account) : key_warnings(keys)];
  return ["wait", html`<span>${t("The new keys are pending. They take over when the provider accepts them.")}${keys.problems.map(aside)}</span>`, key_warnings(keys)];
}

/** @param {Account} account @param {Keys} keys @param {() => void} after */
const replace = (account, keys, after) => ask({
  title: t("Keys of {account}", { account: account_name(keys) }),
  body: values => html`<p>${t("They apply to all merchants that use this account.")} ${keys.current || keys.pending ? t("Keys that you leave empty are kept.") : nothing}</p>
    ${key_fields(account.service, values, keys)}`,
  action: t("Save"),
  run: async () => {
    const { pending, version } = await send_keys(account, (keys.pending ?? keys.current)?.settings ?? {});
    return pending ? ["info", t("Nothing has changed yet. A second operator must approve the keys under “To decide”.")] : outcome(account, version, can_test(account));
  },
  after,
});

/** The fingerprints and settings that differ from those in use. @param {Keys} keys @param {Version} version */
function differences({ service, current }, version) {
  const [from, to] = [current, version].map(it => ({ ...it?.fingerprints, ...it?.settings }));
  return facts(Object.keys({ ...from, ...to }).map(name => [key_label(service, name), from[name] !== to[name] && html`<code>${from[name] ?? "–"} → ${to[name] ?? "–"}</code>`]));
}

/** @param {Keys} keys @param {Version} version @param {string} action @param {() => void} after @param {(request: object) => Promise<Outcome>} run */
const decision = (keys, version, action, after, run) => change_button(action, () => ask({
  title: t("Keys of {account}", { account: account_name(keys) }),
  body: () => html`${differences(keys, version)}${key_warnings({ ...keys, pending: version })}`,
  action,
  is_grave: true,
  run: () => run({ ...key_owner(keys), version: version.version }),
  after,
}));

/** The versions that wait for an operator or for the provider. @param {Keys} keys @param {() => void} after */
export function waiting_keys(keys, after) {
  const { proposed, pending } = keys;
  const discard = (/** @type {Version} */ it) => decision(keys, it, t("Discard"), after, request => posted("/v1/account/keys/discard", request));
  const approve = (/** @type {Version} */ it) => decision(keys, it, t("Approve"), after, async request => {
    await post("/v1/account/keys/approve", request);
    return it.removes ? ["good", t("The keys are removed.")] : outcome(keys, it.version, false);
  });
  return html`${proposed ? notice("wait", html`<span><b>${t("Proposed by {operator}:", { operator: proposed.operator })}</b>
      ${proposed.removes ? t("remove the keys.") : t("new keys or settings.")}</span>
      <div class="actions">${proposed.operator === session()?.name ? nothing : approve(proposed)}${discard(proposed)}</div>`) : nothing}
    ${pending ? notice("wait", html`<span>${t("The new keys are pending. They take over when the provider accepts them.")}</span>${discard(pending)}`) : nothing}`;
}

/** @param {Account} account */
const test = account => ask({
  title: t("Test the account"),
  body: () => html`<p>${t("The site creates an unpaid order that no payer sees, and downloads the latest bill.")}</p>`,
  action: t("Test"),
  run: async () => ["info", t("Correct the first failure first."), trial(account)],
});

/** @param {Account} account @param {Keys} keys @param {() => void} after */
export function key_state(account, keys, after) {
  const { state, expires_ms, in_file, problems, warnings } = keys, name = set_name(account.service);
  const expiry = expires_ms ? html`<small class=${expires_ms < site_now() + EXPIRES_SOON_MS ? "bad" : ""}>${t("Valid until {date}", { date: date(expires_ms) })}</small>` : nothing;
  return html`<div class="heading"><span>${badge(...STATES[state])} ${expiry}${aside(in_file && t("From the site's key files"))}</span>
    <div class="actions">${state === "active" && can_test(account) ? change_button(t("Test"), () => test(account), name) : nothing}
      ${change_button(t("Enter keys"), () => replace(account, keys, after), name)}</div></div>
    ${waiting_keys(keys, after)}${[...problems, ...warnings].map(aside)}`;
}
