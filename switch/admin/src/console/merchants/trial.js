// The checks of `payswitch try`, run by the site.

import { html, nothing } from "./lit-html.js";
import { Failure, get, post } from "./api.js";
import { sentence } from "./format.js";
import { IGNORED, install_keys, key_label, key_owner } from "./key_form.js";
import { by_code, t } from "./language.js";
import { aside, badge, explained, notice, translated } from "./parts.js";
import { set_name } from "./words.js";

/** @import { Account, Keys } from "./keys.js" */
/** @typedef {{ channel: string, checks: { check: string, verdict: string, text: string, details: string[] }[] }} Trial */
/** @typedef {Account & { app_auth_token?: string }} Tested */
/** @typedef {{ failures: { check: string, why: string }[], report: unknown, warning?: string }} Result Each channel's first failure. One without `check` kept the test from running. */

/** @type {Record<string, [string, Tone]>} */
const VERDICTS = { passed: [t("Passed"), "good"], failed: [t("Failed"), "bad"], "not tried": [t("Not tried"), "soft"] };

/** @param {string} account */
export const v2_warning = account => t("Warning: {account} cannot use code-v2, agreement or sign channels until its keys include the API v2 key.", { account });

/** What no check can show. @param {Keys} keys @param {Trial[]} trials */
export function key_warnings({ service, in_file, pending, current }, trials = []) {
  const has_decrypted = !pending && trials.some(({ checks }) => checks.some(it => it.check === "callback key" && it.verdict === "passed"));
  const version = pending ?? current;
  const names = version?.unprovable.filter(name => name !== "api_key" || !has_decrypted).map(name => key_label(service, name)).join(", ");
  const all = [in_file && version && !version.removes && IGNORED, names && t("The provider cannot confirm this before a payment, so check it yourself: {names}.", { names })];
  return all.filter(Boolean).map(text => notice("wait", text));
}

/** Later failures usually follow from the first. @param {Trial["checks"]} checks */
const first_failure = checks => checks.find(it => it.verdict === "failed");

/** @param {Trial} trial */
function channel_result({ channel, checks }) {
  const first = first_failure(checks);
  return html`<details><summary>${badge(...VERDICTS[first ? "failed" : "passed"])} ${channel}</summary>
    <dl>${checks.map(({ check, verdict, text, details }) =>
      html`<dt>${badge(...VERDICTS[verdict])}</dt><dd lang="en">${check}: ${text}${verdict === "failed" ? details.map(aside) : nothing}</dd>`)}</dl></details>
    ${first ? notice("bad", translated(by_code(`check.${first.check}`), `${first.check}: ${first.text}`)) : nothing}`;
}

/** Runs the checks, and never fails. @param {Tested} account @returns {Promise<Result>} */
export async function trial({ service, account, app_auth_token }) {
  const framed = (/** @type {unknown} */ content) => html`<fieldset class="trial"><legend>${set_name(service)} ${account}</legend>${content}</fieldset>`;
  try {
    /** @type {[Trial[], Keys, import("./accounts.js").Effect[]]} */
    const [channels, keys, [{ missing_appid: appid, lacks_v2_key }]] = await Promise.all([
      post("/v1/account/try", { service, account, app_auth_token }),
      get("/v1/account/keys", key_owner({ service, account })),
      // The form's preview could not know the keys that were not stored yet.
      get("/v1/account/effects", { shard: 0, service, account }),
    ]);
    const failures = channels.flatMap(({ channel, checks }) => {
      const first = first_failure(checks);
      return first ? [{ check: first.check, why: by_code(`check.${first.check}`) || `At ${channel}, the check “${first.check}” fails: ${first.text}` }] : [];
    });
    const warning = appid && t("Warning: {account} cannot be paid inside WeChat until appids.page lists {appid}, or it has an AppSecret.", { account, appid });
    const warnings = [warning, lacks_v2_key && v2_warning(account)];
    return { failures, warning, report: framed([channels.map(channel_result), key_warnings(keys, channels), warnings.filter(Boolean).map(text => notice("wait", text))]) };
  } catch (error) {
    const failure = Failure.of(error);
    return { failures: [{ check: "", why: failure.message }], report: framed(notice("bad", explained(failure))) };
  }
}

/**
 * For one form, returns a function that stores and tests the keys of accounts, and returns the reports. It runs before they are
 * assigned, because a correction may then need two operators. A merchant may not need what fails, so each failure stops it only once.
 */
export function account_setup() {
  /** @type {Set<string>[]} */
  const [sent, reported] = [new Set(), new Set()];
  return async (/** @type {Tested[]} */ accounts) => {
    const versions = [];
    for (const account of accounts) versions.push(await install_keys(account, sent));
    const results = await Promise.all(accounts.map(trial));
    for (const [at, account] of accounts.entries()) {
      const { failures } = results[at], id = JSON.stringify([account, versions[at], failures.map(it => it.check)]);
      if (!failures.length || reported.has(id)) continue;
      reported.add(id);
      throw new Failure("input", t("{account} fails its test. {why} Correct it now, or submit the form unchanged to continue anyway.",
        { account: `${set_name(account.service)} ${account.account}`, why: sentence(failures[0].why) }));
    }
    return results.map(it => it.report);
  };
}
