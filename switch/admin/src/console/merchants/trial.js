// The checks of `payswitch try`, run by the site.

import { html, nothing, render } from "./lit-html.js";
import { Failure, get, post } from "./api.js";
import { key_label, key_owner } from "./key_form.js";
import { by_code, t } from "./language.js";
import { aside, badge, explained, notice, translated } from "./parts.js";
import { set_name } from "./words.js";

/** @import { Account, Keys } from "./keys.js" */
/** @typedef {{ channel: string, checks: { check: string, verdict: string, text: string, details: string[] }[] }} Trial */

/** @type {Record<string, [string, Tone]>} */
const VERDICTS = { passed: [t("Passed"), "good"], failed: [t("Failed"), "bad"], "not tried": [t("Not tried"), "soft"] };

/** What no check can show. @param {Keys} keys @param {Trial[]} trials */
export function key_warnings({ service, warnings, pending, current }, trials = []) {
  const has_decrypted = !pending && trials.some(({ checks }) => checks.some(it => it.check === "callback key" && it.verdict === "passed"));
  const names = (pending ?? current)?.unprovable.filter(name => name !== "api_key" || !has_decrypted).map(name => key_label(service, name)).join(", ");
  const all = [...warnings, names && t("The provider cannot confirm this before a payment, so check it yourself: {names}.", { names })];
  return all.filter(Boolean).map(text => notice("wait", text));
}

/** Later failures usually follow from the first. @param {Trial} trial */
function channel_result({ channel, checks }) {
  const first = checks.find(it => it.verdict === "failed");
  return html`<details><summary>${badge(...VERDICTS[first ? "failed" : "passed"])} ${channel}</summary>
    <dl>${checks.map(({ check, verdict, text, details }) =>
      html`<dt>${badge(...VERDICTS[verdict])}</dt><dd lang="en">${check}: ${text}${verdict === "failed" ? details.map(aside) : nothing}</dd>`)}</dl></details>
    ${first ? notice("bad", translated(by_code(`check.${first.check}`), `${first.check}: ${first.text}`)) : nothing}`;
}

/** Starts the checks. The element fills itself, so that they hold up no dialog. @param {Account & { app_auth_token?: string }} account */
export function trial({ service, account, app_auth_token }) {
  const element = Object.assign(document.createElement("fieldset"), { className: "trial" });
  const show = (/** @type {unknown} */ content) => render(html`<legend>${set_name(service)} ${account}</legend>${content}`, element);
  show(html`<p class="loading" role="status">${t("Testing, without moving money…")}</p>`);
  Promise.all([
    post("/v1/account/try", { service, account, app_auth_token }),
    get("/v1/account/keys", key_owner({ service, account })),
    // The form's preview could not know the appids of keys that were not stored yet.
    get("/v1/account/effects", { shard: 0, service, account }),
  ]).then(([channels, keys, [{ missing_appid: appid }]]) => show([channels.map(channel_result), key_warnings(keys, channels),
    appid ? notice("wait", t("Warning: {account} cannot be paid inside WeChat until appids.page lists {appid}.", { account, appid })) : nothing]))
    .catch(error => show(notice("bad", explained(Failure.of(error)))));
  return element;
}
