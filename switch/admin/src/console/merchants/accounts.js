// Receiving accounts, and the policy that requires two operators to change one.

import { html, nothing } from "./lit-html.js";
import { get, post, session, watch } from "./api.js";
import { ask } from "./dialog.js";
import { minute } from "./format.js";
import { IGNORED, assign, has_keys, key_owner, new_key_fields, takes_keys } from "./key_form.js";
import { account_name, key_state, load_keys, waiting_keys } from "./keys.js";
import { by_code, t } from "./language.js";
import { channels } from "./live.js";
import { merchant_label, merchant_names, remember } from "./names.js";
import { approval, aside, badge, card, change_button, facts, failed, field, items, loaded, merchant_link, notice, select, silent_sites } from "./parts.js";
import { PROVIDERS } from "./providers.js";
import { account_setup, v2_warning } from "./trial.js";
import { SERVICES, set_name } from "./words.js";

/** @import { Keys } from "./keys.js" */
/**
 * @typedef {{ mch?: string, shard?: number, service: string, account: string }} Target An empty account is a removal.
 * @typedef {Target & { old: string }} AccountChange
 * @typedef {{ mcc: string, store_name: string, store_address: string }} Profile
 * @typedef {{ service: string, account: string, has_channel: boolean, is_default: boolean, is_lost?: boolean, shared_with: string[], missing_appid?: string, lacks_v2_key?: boolean, needs_receivers?: boolean, still_queried?: string[],
 *   is_global?: boolean, profile?: Profile, ignores_keys?: boolean }} Effect
 * @typedef {AccountChange & { operator: string, effects?: Effect[], until_ms?: number, expired?: boolean }} Proposal
 * @typedef {{ items: Proposal[][], keys: Keys[], more: boolean, silent: { site: number }[] }} Proposals Each item has one proposal, or a default account's for each shard.
 */

const LISTED_MAX = 1000, SHOWN_MAX = 50;
/** How many accounts can be approved, as last loaded. */
export let open_proposals = 0;

/** Adds each kind's named sets of accounts. @param {string[]} kinds */
export const with_sets = kinds => kinds.flatMap(kind => [kind, ...new Set(channels().map(it => it.account_set ?? "").filter(it => it.startsWith(kind)))]);
/** @param {string} set */
export const account_hint = set => PROVIDERS.find(it => set.startsWith(it.kind))?.hint;

/** Alipay's sellers authorise the platform with a token. @param {string} service @param {string | undefined} account */
export const authorisation_field = (service, account, name = "app_auth_token") => (service.startsWith("alipay") && account?.includes("/")
  ? field(t("The seller's app_auth_token"), name, { required: true }) : nothing);

/** What WeChat Pay's global API must know about a shop. @param {string} set @param {string | undefined} account @param {Query} values */
export const profile_fields = (set, account, values) => (set.startsWith("wechatpay") && account
  ? html`<details ?open=${!!values[`${set}.global`]}><summary>${t("For an account abroad")}</summary>
    ${field(t("Merchant category code (MCC)"), `${set}.mcc`, { hint: "5812", max: 4, mode: "numeric" })}
    <div class="pair">${field(t("Store name, for H5"), `${set}.store_name`, { max: 64 })}${field(t("Store address, for H5"), `${set}.store_address`, { max: 128 })}</div></details>`
  : nothing);

/** The fields of [profile_fields] that are filled in. @param {string} set @param {Query} values @returns {Partial<Profile>} */
export const entered_profile = (set, values) =>
  Object.fromEntries(["mcc", "store_name", "store_address"].map(name => [name, values[`${set}.${name}`]]).filter(([, value]) => value));

/** @param {Partial<Profile>} [profile] */
const profile_text = profile => (profile?.mcc ? [`MCC ${profile.mcc}`, profile.store_name, profile.store_address].filter(Boolean).join(" · ") : "");

/** What a global account lacks. @param {string} account @param {Partial<Profile>} [profile] */
function profile_warning(account, profile) {
  if (!profile?.mcc) return t("Warning: {account} is abroad, and takes no payments without a merchant category code (MCC).", { account });
  return profile.store_name ? "" : t("Warning: {account} takes no H5 payments without a store name and address.", { account });
}

/** @param {string} set */
const lost_warning = set => t("Warning: the merchant needs its own account at {service}, because it has one at another wallet.", { service: set_name(set) });

/** @param {Effect} effect @param {Query} form The values of a form, which may bring keys. */
export function describe_effect({ service: set, account, has_channel, is_default, is_lost, shared_with, missing_appid: appid, lacks_v2_key, needs_receivers, still_queried = [], is_global, profile: stored, ignores_keys }, form = {}) {
  const values = { service: set_name(set), account, merchants: shared_with.map(merchant_label).join(", ") };
  const result = account ? t("New payments at {service} will go to {account}.", values) : t("No account will take new payments at {service}.", values);
  // A named set without an account of its own takes that of its kind.
  const entered = (/** @type {string} */ name) => form[`${set}.${name}`] ?? form[`${set.split(":")[0]}.${name}`] ?? "";
  const profile = form[`${set}.mcc`] ? entered_profile(set, form) : stored;
  const warnings = [
    ignores_keys && IGNORED,
    account && (is_global || entered("global")) && profile_warning(account, profile),
    !has_channel && t("Warning: no channel uses the accounts of {service}.", values),
    is_lost && lost_warning(set),
    is_default && t("Warning: {account} is the platform's default account, shared by all merchants without their own.", values),
    values.merchants && t("Warning: {account} already receives the payments of {merchants}.", values),
    appid && !entered("app_secret") && !entered("appids.page").includes(appid) && t("Warning: {account} cannot be paid inside WeChat until appids.page lists {appid}, or it has an AppSecret.", { account, appid }),
    lacks_v2_key && !entered("api_v2_key") && v2_warning(account),
    needs_receivers && t("Warning: {account} inherits no receivers, so shares fail until you add them again with {command}.", { account, command: "payswitch admin receiver add" }),
    ...still_queried.map(former => t("Warning: until the restore is finished, payments are rejected if queries fail at the former account {account}. If it is mistyped or closed, import any lost charges that it has, then run {command}.",
      { account: former, command: `payswitch admin restore period ${former}` })),
  ];
  return html`${has_channel ? html`<br>${result} ${profile_text(profile)}` : nothing}${warnings.filter(Boolean).map(text => html`<br><b class="bad">${text}</b>`)}`;
}

/** @param {AccountChange} change @param {Effect[]} effects @param {Query} [form] */
function describe({ mch, service, old, account }, effects = [], form) {
  const [from, to] = [old, account].map(text => text || (mch ? t("no account of its own") : t("no account")));
  return html`${t("{service} changes from {from} to {to}.", { service: set_name(service), from, to })}${effects.map(it => describe_effect(it, form))}`;
}

/** @param {Target} change @param {{ done: string, pending: boolean, effects?: Effect[] }} response */
function assigned(change, response) {
  const result = by_code("done.account", { mch: owner(change), service: set_name(change.service), account: change.account || t("no account") });
  return approval(response, [result, response.effects?.map(it => describe_effect(it))]);
}

/** The changed set comes first. @param {Target} change @param {Query} form */
export async function load_effects(change, form = {}) {
  /** @type {Effect[]} */
  const effects = await get("/v1/account/effects", target(change));
  for (const [id, name] of await merchant_names(effects.flatMap(it => it.shared_with))) remember({ id, name });
  if (has_keys(change.service, form)) effects[0].ignores_keys = (await load_keys(change)).in_file;
  return effects;
}

/** @param {Merchant} merchant @param {boolean} needs_approval @param {() => void} after */
function change_account({ id: mch, accounts }, needs_approval, after) {
  const old = (/** @type {string} */ service) => accounts.find(it => it.own && it.service === service)?.account ?? "";
  const sets = () => [...new Set([...with_sets(Object.keys(SERVICES)), ...accounts.map(it => it.service)])];
  const request = (/** @type {Query} */ { service, account, app_auth_token, ...values }) =>
    ({ mch, service, account, app_auth_token, old: old(service), ...entered_profile(service, values) });
  const set_up = account_setup();
  ask({
    title: t("Change an account of {mch}", { mch: merchant_label(mch) }),
    body: ({ service = PROVIDERS[0].kind, account, ...values }) => html`${select(t("Provider"), "service", sets().map(it => [it, set_name(it)]))}
      ${field(t("New account; empty to remove it"), "account", { hint: account_hint(service) })}${authorisation_field(service, account)}
      ${sets().map(set => (account && set === service ? [new_key_fields(set, account, values), profile_fields(set, account, values)] : nothing))}`,
    preview: async values => describe(request(values), await load_effects(request(values), values), values),
    action: needs_approval ? t("Propose") : t("Change the account"),
    is_grave: true,
    run: async values => {
      const change = request(values), reports = await set_up(has_keys(change.service, values) ? [change] : []);
      const [tone, text] = assigned(change, await assign(needs_approval ? "/v1/account/propose" : "/v1/account", change, reports.length > 0));
      return [tone, text, reports];
    },
    after,
  });
}

/** @param {Target} change */
const target = ({ mch, shard, service, account }) => ({ ...(mch ? { mch } : { shard }), service, account });
/** @param {Target} change */
const owner = ({ mch }) => (mch ? merchant_label(mch) : t("all merchants without their own"));

/** @param {Proposal[]} parts @param {() => void} after */
const approve = (parts, after) => ask({
  title: t("Approve this account for {mch}?", { mch: owner(parts[0]) }),
  preview: async () => {
    // Only the proposal knows its profile.
    const [own, ...others] = await load_effects(parts[0]), profile = parts[0].effects?.[0].profile ?? own.profile;
    return html`${describe(parts[0], [{ ...own, profile }, ...others])}<br>${t("Confirm the account with its holder yourself before you approve.")}`;
  },
  action: t("Approve"),
  is_grave: true,
  run: async () => {
    const responses = [];
    for (const part of parts) responses.push(await post("/v1/account/propose?approve=true", { ...target(part), old: part.old }));
    return assigned(parts[0], responses.find(({ pending }) => pending) ?? responses[0]);
  },
  after,
});

/** @param {Proposal[]} parts @param {string} action @param {() => void} after */
const reject = (parts, action, after) => ask({
  title: t("Discard the proposed account for {mch}?", { mch: owner(parts[0]) }),
  body: () => facts([[t("Provider"), set_name(parts[0].service)], [t("Proposed account"), parts[0].account || t("no account")]]),
  action,
  run: async () => {
    for (const part of parts) await post("/v1/account/reject", target(part));
    return ["good", t("The proposal is discarded.")];
  },
  after,
});

/** @param {Proposal[]} parts @param {() => void} after */
function proposal_notice(parts, after) {
  const [{ operator, expired, until_ms }] = parts, is_own = operator === session()?.name;
  const verb = expired ? t("Dismiss") : is_own ? t("Withdraw") : t("Reject");
  const deadline = expired ? t("This proposal has expired. To make the change, propose it again.")
    : until_ms && t("A second operator must approve it by {until}.", { until: minute(until_ms) });
  return notice(expired ? "soft" : "wait", html`<span><b>${t("Proposed by {operator}:", { operator })}</b> ${describe(parts[0], parts[0].effects)}${aside(deadline)}</span>
    <div class="actions">${is_own || expired ? nothing : change_button(t("Approve"), () => approve(parts, after))}
      ${change_button(verb, () => reject(parts, verb, after))}</div>`);
}

/** @param {AbortSignal} signal @param {number} pause_ms @returns {Watched<Proposals>} */
export const watch_proposals = (signal, pause_ms) => watch(signal, async () => {
  const list = await get("/v1/cluster/proposed-accounts", { limit: LISTED_MAX }, signal);
  /** @type {Map<string, Proposal[]>} */
  const groups = new Map();
  for (const part of list.items) {
    const key = JSON.stringify({ ...part, shard: 0, until_ms: 0, effects: [] });
    groups.set(key, [...groups.get(key) ?? [], part]);
  }
  /** @type {Keys[]} */
  const keys = await get("/v1/account/keys/waiting", {}, signal);
  const all = [...groups.values()];
  open_proposals = all.filter(([{ expired }]) => !expired).length + keys.filter(it => it.proposed).length;
  return { silent: list.silent, items: all.slice(0, SHOWN_MAX), keys: keys.slice(0, SHOWN_MAX), more: list.more || Math.max(all.length, keys.length) > SHOWN_MAX };
}, () => pause_ms);

/** @param {Watched<Proposals>} proposals */
export function proposal_cards(proposals) {
  const proposal_card = (/** @type {Proposal[]} */ parts) => card(t("Proposed account"),
    html`${facts([[t("Merchant"), parts[0].mch ? merchant_link(parts[0].mch) : owner(parts[0])]])}${proposal_notice(parts, proposals.reload)}`,
    parts[0].expired ? badge(t("Expired"), "soft") : nothing);
  return loaded(proposals, ({ items: accounts, keys, more, silent }) => html`${silent_sites(silent, t("Proposed accounts may be missing here. Check the merchant's page."))}
    ${accounts.map(proposal_card)}
    ${keys.map(it => card(t("Keys of {account}", { account: account_name(it) }), [waiting_keys(it, proposals.reload), it.problems.map(aside)]))}
    ${more ? html`<p class="soft">${t("Only the newest proposals are shown.")}</p>` : nothing}`);
}

/** @param {AbortSignal} signal @returns {Watched<boolean>} */
const watch_policy = signal => watch(signal, async () => (await get("/v1/policy", {}, signal)).account_approval, () => 10_000);

/** @param {string} mch @param {AbortSignal} signal @param {() => void} reload_merchant */
export function accounts_card(mch, signal, reload_merchant) {
  /** @type {Watched<Proposal[]>} */
  const proposals = watch(signal, () => get("/v1/account/proposals", { mch, expired: true }, signal), () => 5000);
  /** @type {Watched<Keys[]>} */
  const keys = watch(signal, async () => {
    /** @type {Merchant} */
    const { accounts } = await get("/v1/merchant", { mch }, signal);
    return Promise.all(accounts.filter(it => takes_keys(it.service)).map(it => load_keys(it, signal)));
  }, () => 5000);
  const policy = watch_policy(signal), after = () => [reload_merchant, keys.reload, proposals.reload, policy.reload].forEach(reload => reload());
  const item = (/** @type {Merchant["accounts"][0]} */ it) => html`<li class="account">
    ${facts([[set_name(it.service), html`${it.account}${aside(it.own ? "" : t("shared with other merchants"))}`]])}
    ${keys.value?.filter(of => account_name(of) === account_name(key_owner(it))).slice(0, 1).map(of => key_state(it, of, after))}
    ${it.rejections ? notice("bad", html`<span>${t("The provider has rejected this account's latest payments. This message goes away when it accepts one.")}${it.rejections.map(aside)}</span>`) : nothing}
    ${aside(profile_text(it.profile))}${aside(it.is_global && profile_warning(it.account, it.profile))}
    ${aside(it.lacks_v2_key && v2_warning(it.account))}</li>`;
  const list = (/** @type {Merchant} */ { accounts }) => (accounts.length ? [items(accounts.map(item)), keys.failure ? failed(keys.failure) : nothing] : html`<p class="soft">${t("None yet.")}</p>`);
  return (/** @type {Merchant} */ merchant) => card(t("Accounts at providers"),
    html`${list(merchant)}${merchant.lost_wallets?.map(set => aside(lost_warning(set)))}${loaded(proposals, all => all.map(proposal => proposal_notice([{ ...proposal, mch }], after)))}`,
    policy.value === undefined ? nothing : change_button(t("Change"), () => change_account(merchant, !!policy.value, after), t("Account")));
}

/** @param {AbortSignal} signal */
export function policy_card(signal) {
  const policy = watch_policy(signal), title = t("Account approval");
  const verb = (/** @type {boolean} */ is_on) => (is_on ? t("Turn off") : t("Turn on"));
  const toggle = (/** @type {boolean} */ is_on) => ask({
    title,
    body: () => html`<p>${is_on ? t("Two operators must turn it off. Any one of them can then change where a merchant's money goes.")
      : t("Scripts that change accounts will be rejected. Turning it off again takes two operators.")}</p>`,
    action: verb(is_on),
    is_grave: is_on,
    run: async () => approval(await post("/v1/policy", { account_approval: !is_on })),
    after: policy.reload,
  });
  return () => card(title, loaded(policy, is_on => notice(is_on ? "good" : "wait", html`<span>${is_on ? t("On. Changing a receiving account takes two operators.")
    : t("Off. One operator can change where a merchant's money goes. We recommend turning it on.")}</span>${change_button(verb(is_on), () => toggle(is_on))}`)));
}
