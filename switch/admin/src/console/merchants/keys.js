// An account's keys: their state, replacing them, and a second operator's approval.

import { html, nothing } from "./lit-html.js";
import { Failure, get, post, session, site_now } from "./api.js";
import { ask } from "./dialog.js";
import { date } from "./format.js";
import { IGNORED, base_version, change_lines, changed_fields, fields_of, key_fields, key_label, key_owner, probed, secret_appid, send_keys, sign_in_loss } from "./key_form.js";
import { by_code, t } from "./language.js";
import { is_fresh, samples } from "./live.js";
import { aside, badge, change_button, facts, notice, posted } from "./parts.js";
import { key_warnings, trial } from "./trial.js";
import { set_name } from "./words.js";

/**
 * @typedef {{ service: string, account: string }} Account
 * @typedef {{ version: string, operator: string, fingerprints: Query, settings: Query, unprovable: string[], removes: boolean, abandons_refunds?: boolean }} Version
 * @typedef {Account & { state: string, in_file: boolean, expires_ms: number | null, platform_expires_ms?: number | null, problems: string[],
 *   default_appid?: string, checkout_appid?: string, current: Version | null, pending: Version | null, proposed: Version | null }} Keys
 */

const PENDING = t("The new keys are pending. They take over when the provider accepts them.");
const EXPIRES_SOON_MS = 30 * 86_400_000;
/** @type {Record<string, [string, Tone]>} */
const STATES = { active: [t("Active"), "good"], pending: [t("Keys pending"), "wait"], rejected: [t("Keys rejected"), "bad"], missing: [t("No keys"), "bad"] };

/** @param {Account} account */
export const account_name = ({ service, account }) => `${set_name(service)} ${account}`;
/** An Alipay seller's requests need its token, which no page has. @param {Account} account */
const can_test = ({ service, account }) => !(service.startsWith("alipay") && account.includes("/"));
/** @param {Account} account @param {AbortSignal} [signal] @returns {Promise<Keys>} */
export const load_keys = (account, signal) => get("/v1/account/keys", key_owner(account), signal);

/**
 * A probe proves only keys. The test also uses settings, such as the appid.
 * @param {Account | undefined} account Unknown outside a merchant's page. @param {Keys} keys @returns {Promise<Outcome>}
 */
async function tested(account, keys) {
  const untested = t("The provider has accepted the new keys, but their settings could not be tested.");
  if (!can_test(account ?? keys) || keys.current?.settings.service_provider === "true") return ["wait", untested, key_warnings(keys)];
  const { failures, report, warning } = await trial(account ?? keys);
  if (!failures.length && warning) return ["wait", `${t("The provider has accepted the new keys.")} ${warning}`, report];
  if (!failures.length) return ["good", t("The provider has accepted the new keys, and the test found no problem."), report];
  // WeChat Pay and QFPay reject a partner's query that names no sub-merchant.
  const is_inconclusive = failures.every(({ check }) => !check || (check === "query" && !account && ["wechatpay", "qfpay"].includes(keys.service)));
  return is_inconclusive ? ["wait", `${untested} ${t("Test the account on the page of a merchant that uses it.")}`, report]
    : ["bad", t("The new keys are in use, but the account fails its test. Correct it now."), report];
}

/** @param {Account | undefined} account @param {Keys} before @param {string} version @returns {Promise<Outcome>} */
async function outcome(account, before, version) {
  const keys = await probed(before, version);
  if (keys.in_file) return ["wait", IGNORED];
  const is_current = keys.current?.version === version, loss = sign_in_loss(before, fields_of(keys.current));
  if (is_current && keys.problems.length) return ["bad", html`<span>${t("Keys rejected")}${keys.problems.map(aside)}</span>`];
  if (is_current) {
    const [tone, text, report] = await tested(account, keys);
    return loss && tone !== "bad" ? ["wait", `${t("The provider has accepted the new keys.")} ${loss}`, report] : [tone, text, report];
  }
  return ["wait", html`<span>${PENDING}${keys.problems.map(aside)}</span>`, key_warnings(keys)];
}

/** The changes to the newest version, which may be a colleague's. @param {Keys} keys @param {Query} changes */
function outlook(keys, changes) {
  const from = fields_of(base_version(keys)), lines = change_lines(keys.service, from, changes);
  if (!lines.length) throw new Failure("input", t("You have changed nothing."));
  return html`${lines}<b class="bad">${keys.in_file ? IGNORED : sign_in_loss(keys, { ...from, ...changes })}</b>`;
}

/** @param {Account} account @param {Keys} keys @param {() => void} after */
function replace(account, keys, after) {
  const base = base_version(keys), { proposed } = keys;
  const effect = proposed && (proposed === base ? t("Your open proposal is kept, with these changes.") : t("Saving replaces the proposal of {operator}.", { operator: proposed.operator }));
  ask({
    title: t("Keys of {account}", { account: account_name(keys) }),
    body: values => html`<p>${keys.in_file ? IGNORED : t("They apply to all merchants that use this account.")} ${base ? t("Keys that you leave empty are kept.") : nothing}</p>
      ${effect ? notice("wait", effect) : nothing}${key_fields(account.service, values, base, !base, keys.default_appid)}`,
    preview: async () => outlook(await load_keys(account), await changed_fields(account.service, base)),
    action: t("Save"),
    run: async () => {
      const before = await load_keys(account);
      // A proposal may have expired meanwhile, and its keys would be lost unnoticed.
      if (proposed && proposed === base && base_version(before)?.version !== proposed.version) {
        throw new Failure("input", t("Your proposal has expired or changed. Close this form, and check the account."));
      }
      const { pending, version } = await send_keys(account, await changed_fields(account.service, base));
      return pending ? ["info", t("Nothing has changed yet. A second operator must approve the keys under “To decide”.")] : outcome(account, before, version);
    },
    after,
  });
}

/** The fingerprints and settings that differ from those in use. @param {Keys} keys @param {Version} version */
function differences({ service, current }, version) {
  const [from, to] = [current, version].map(fields_of);
  return facts(Object.keys({ ...from, ...to }).map(name => [key_label(service, name), from[name] !== to[name] && html`<code>${from[name] ?? "–"} → ${to[name] ?? "–"}</code>`]));
}

/** @param {Keys} keys @param {Version} version @param {string} action @param {() => void} after @param {(request: object) => Promise<Outcome>} run */
const decision = (keys, version, action, after, run, warning = "") => change_button(action, () => ask({
  title: t("Keys of {account}", { account: account_name(keys) }),
  body: () => html`${differences(keys, version)}${warning ? notice("bad", warning) : nothing}${key_warnings({ ...keys, pending: version })}`,
  action,
  is_grave: true,
  run: () => run({ ...key_owner(keys), version: version.version }),
  after,
}));

/** The versions that wait for an operator or for the provider. @param {Keys} keys @param {() => void} after @param {Account} [account] A merchant's. */
export function waiting_keys(keys, after, account) {
  const { proposed, pending } = keys;
  const discard = (/** @type {Version} */ it) => decision(keys, it, t("Discard"), after, request => posted("/v1/account/keys/discard", request,
    by_code("done.keys_discarded", { account: account_name(keys), version: it.version })));
  const approve = (/** @type {Version} */ it) => decision(keys, it, t("Approve"), after, async request => {
    await post("/v1/account/keys/approve", request);
    return it.removes ? ["good", t("The keys are removed.")] : outcome(account, keys, it.version);
  }, it.removes ? "" : sign_in_loss(keys, fields_of(it)));
  return html`${proposed ? notice("wait", html`<span><b>${t("Proposed by {operator}:", { operator: proposed.operator })}</b>
      ${proposed.abandons_refunds ? t("remove the keys, although payments could still be refunded.") : proposed.removes ? t("remove the keys.") : t("new keys or settings.")}</span>
      <div class="actions">${proposed.operator === session()?.name ? nothing : approve(proposed)}${discard(proposed)}</div>`) : nothing}
    ${pending ? notice("wait", html`<span>${keys.in_file ? IGNORED : PENDING}</span>${discard(pending)}`) : nothing}`;
}

/** Explains why payers cannot sign in at some site, which a test at this one may not show. @param {Account} account */
function sign_in_fault(account) {
  const all = [...samples].filter(([site]) => is_fresh(site)).flatMap(([, { status }]) => status.channels);
  const errcode = all.map(it => it.rejected_app_secrets?.[key_owner(account).account]).find(Boolean);
  return errcode && t("WeChat rejects this account's AppSecret with errcode {errcode}, so nobody can pay inside WeChat. Ask the merchant whether the secret was reset or frozen, and whether its IP allowlist has every site.", { errcode });
}

/** @param {Account} account */
const test = account => ask({
  title: t("Test the account"),
  body: () => html`<p>${t("The site creates an unpaid order that no payer sees, and downloads the latest bill.")}</p>`,
  action: t("Test"),
  run: async () => {
    const { failures, report, warning } = await trial(account), fault = failures.length ? t("Correct the first failure first.") : sign_in_fault(account);
    return fault ? ["bad", fault, report] : warning ? ["wait", warning, report] : ["good", t("The test found no problem. Only a payment proves every setting."), report];
  },
});

/** @param {Account & { rejections?: string[] }} account @param {Keys} keys @param {() => void} after */
export function key_state(account, keys, after) {
  const { state, expires_ms, in_file, problems, current, pending } = keys, name = set_name(account.service), appid = !in_file && secret_appid(current);
  const expiry = expires_ms ? html`<small class=${expires_ms < site_now() + EXPIRES_SOON_MS ? "bad" : ""}>${t("Valid until {date}", { date: date(expires_ms) })}</small>` : nothing;
  const fault = sign_in_fault(account), trouble = account.rejections ? t("Payments rejected") : fault && t("AppSecret rejected");
  return html`<div class="heading"><span>${state === "active" && trouble ? badge(trouble, "bad") : badge(...STATES[state])} ${expiry}${aside(in_file && t("From the site's key files"))}
    ${aside(appid && t("Stored AppSecret of {appid}", { appid }))}</span>
    <div class="actions">${state === "active" && can_test(account) ? change_button(t("Test"), () => test(account), name) : nothing}
      ${change_button(t("Enter keys"), () => replace(account, keys, after), name)}</div></div>
    ${waiting_keys(keys, after, account)}${problems.map(aside)}${aside(in_file && current && !pending && IGNORED)}${fault ? notice("bad", fault) : nothing}${key_notices(keys)}`;
}

/** What goes wrong although the provider accepts the keys. @param {Keys} keys */
function key_notices({ account, expires_ms, platform_expires_ms: platform_ms }) {
  // Callbacks may arrive at any site.
  const fails = [...samples].some(([site, { status }]) => is_fresh(site) && status.channels.some(it => it.undecryptable_accounts?.includes(account)));
  const ends = platform_ms && platform_ms === expires_ms && platform_ms < site_now() + EXPIRES_SOON_MS;
  return [
    fails && t("The API v3 key does not decrypt this account's callbacks, so results arrive late. Enter the key again."),
    ends && t("WeChat Pay's platform certificate expires first. The merchant must renew it in WeChat Pay's portal, or migrate to the public key."),
  ].filter(Boolean).map(text => notice("wait", text));
}
