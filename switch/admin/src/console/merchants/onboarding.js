// The form that creates a merchant.

import { html, nothing } from "./lit-html.js";
import { account_hint, authorisation_field, describe_effect, entered_profile, load_effects, profile_fields, with_sets } from "./accounts.js";
import { Failure } from "./api.js";
import { ask } from "./dialog.js";
import { assign, has_keys, new_key_fields } from "./key_form.js";
import { rich, t } from "./language.js";
import { field, written, zone_field } from "./parts.js";
import { PROVIDERS } from "./providers.js";
import { secrets } from "./tokens.js";
import { account_setup } from "./trial.js";
import { set_name } from "./words.js";

const WALLETS = PROVIDERS.map(it => it.kind);
const token_name = (/** @type {string} */ set) => set.replace(/^[^:]*/, "app_auth_token");

/** @param {Query} values @param {string | undefined} offset The cluster's. */
const form = (values, offset) => html`${field(t("Name that payers see"), "name", { required: true, max: 64 })}
  <div class="fields">${field(t("Merchant ID"), "merchant", { required: true, max: 32 })}
    ${zone_field({ hint: offset ? t("{value} if empty", { value: offset }) : t("Same as the cluster") })}</div>
  ${field(t("Webhook URL (optional)"), "url", { type: "url", hint: "https://" })}
  <fieldset><legend>${t("Receiving accounts (optional)")}</legend>
    ${with_sets(WALLETS).map(set => html`${field(set_name(set), set, { hint: account_hint(set), required: has_keys(set, values) })}${authorisation_field(set, values[set], token_name(set))}
      ${new_key_fields(set, values[set], values)}${profile_fields(set, values[set], values)}`)}</fieldset>`;

/** @param {Query} values */
async function summary(values) {
  const { merchant: id, name } = values;
  if (!/^[\w-]+$/.test(id)) throw new Failure("input", t("You choose this ID; it is not the provider's. It has only Latin letters, digits, hyphens and underscores")).at("merchant");
  const effects = await Promise.all(with_sets(WALLETS).filter(set => values[set]).map(service => load_effects({ mch: id, service, account: values[service] }, values)));
  const by_set = new Map(effects.flatMap(all => all.filter((it, at) => !at || !values[it.service])).map(it => [it.service, describe_effect(it, values)]));
  return html`${rich("“{name}” will be created as {id}. The ID cannot be changed later.", { id, name: written(name) })}
    ${by_set.size ? nothing
      : t("At providers where it has no account, its funds go to the platform's default account, if there is one.")}${[...by_set.values()]}`;
}

/** @param {Query} values */
function request(values) {
  const { merchant: id, name, url, utc_offset } = values;
  const account = (/** @type {string} */ service) =>
    [service, { account: values[service], app_auth_token: service.startsWith("alipay") ? values[token_name(service)] : undefined, ...entered_profile(service, values) }];
  const accounts = Object.fromEntries(with_sets(WALLETS).filter(service => values[service]).map(account));
  return { id, name, accounts, webhook: url ? { url } : undefined, limits: { utc_offset } };
}

/** @param {() => void} after @param {string} [offset] */
export const create_merchant = (after, offset, set_up = account_setup()) => ask({
  title: t("New merchant"),
  body: values => form(values, offset),
  preview: summary,
  action: t("Create the merchant"),
  run: async values => {
    const merchant = request(values);
    const with_keys = Object.entries(merchant.accounts).filter(([set]) => has_keys(set, values)).map(([service, it]) => ({ service, ...it }));
    const reports = await set_up(with_keys);
    const created = await assign("/v1/merchant/create", merchant, with_keys.length > 0);
    return ["good", t("Created merchant {id}.", { id: created.id }), [secrets(created), reports]];
  },
  after,
});
