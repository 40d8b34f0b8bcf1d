// The staff list: roles, passkeys, and who is disabled.

import { html, nothing } from "./lit-html.js";
import { Failure, get, post, session, watch } from "./api.js";
import { last_currency } from "./books.js";
import { understood } from "./currency.js";
import { ask } from "./dialog.js";
import { decimal, money, parse_amount } from "./format.js";
import { t } from "./language.js";
import { approval, aside, badge, change_button, facts, field, heading, items, loaded, notice, posted, select } from "./parts.js";
import { ROLES, word } from "./words.js";

/**
 * @typedef {{ name: string, role?: string, disabled: boolean, refund_limits: Record<string, number>, keys: string[], is_unlisted?: boolean }} Person
 * @typedef {{ people: Person[], enforced?: boolean, unlisted?: Record<string, string>, proposals: { name: string, operator: string }[] }} List
 */

/** @type {Record<string, string>} */
const RIGHTS = {
  viewer: t("Reads everything, and changes nothing."),
  support: t("Reads, retries events, and refunds up to a limit for each payment."),
  finance: t("Reads, reconciles, accepts differences, and exports."),
  onboarding: t("Only creates merchants. For programs."),
  operator: t("Does everything, and approves other operators' changes."),
};

/** The viewers that `init --staff` lists for the sites' own use. */
const PURPOSES = new Map([
  ["local", t("Commands on the sites, such as the status, use this name and fail without it.")],
  ["bills", t("Reconciliation uses this name and fails without it.")],
]);

/** @param {Person[]} people */
const operators = people => people.filter(({ role, disabled }) => role === "operator" && !disabled);

/** What stops working if this name loses its role. @param {Person} person @param {List} list */
function consequence(person, { people, enforced }) {
  const all = operators(people);
  const text = enforced && all.length === 2 && all.includes(person)
    ? t("Without this operator, nothing can be approved, not even their return. Only the holder of the CA key can then appoint another.") : PURPOSES.get(person.name);
  return text ? notice("wait", text) : nothing;
}

/** @param {Partial<Person>} [person] */
const grants = ({ role, refund_limits, is_unlisted } = {}) => (role && !is_unlisted ? JSON.stringify([role, refund_limits]) : "");

/**
 * The site responds to a mismatched confirmation as to a first proposal.
 * @param {{ name: string } & Record<string, unknown>} change @param {Partial<Person>} [shown] The entry that the form began with.
 * @returns {Promise<Outcome>}
 */
async function submit(change, shown) {
  /** @type {List} */
  const { people, proposals } = await get("/v1/staff");
  // A role, its limits and a new passkey are approved as a whole, so a colleague's change cannot be merged.
  if (shown && grants(shown) !== grants(people.find(({ name }) => name === change.name))) {
    throw new Failure("input", t("The entry of {name} has a role or limits that this form does not show. Close it, and change that entry in the list.", { name: change.name }));
  }
  const earlier = proposals.find(({ name, operator }) => name === change.name && operator !== session()?.name);
  const response = await post("/v1/staff", change);
  if (!earlier || !response.pending) return approval(response);
  return ["wait", t("Nothing has changed: your entry differs from {operator}'s, and has replaced it. Compare the role, limit and key. Another operator must then enter the same as you.", earlier)];
}

/** The currency of the last sale, which a first limit is proposed in. @type {Watched<string>} */
let last_sale;

/** A pair of fields for each limit, and one for a new limit. @param {Person["refund_limits"]} limits @param {Query} values */
function limit_fields(limits, values) {
  const rows = Object.entries(limits).map(([currency, limit]) => [currency, decimal(limit, currency)]);
  return [...rows, [rows.length ? "" : last_sale.value || "CNY", ""]].map(([currency, value], at) => html`<div class="fields">
    ${field(t("Refund limit"), `limit${at}`, { value, mode: "decimal" })}${field(t("Currency"), `currency${at}`, { value: currency, max: 3 })}</div>
    ${understood(values[`limit${at}`], values[`currency${at}`])}`);
}

/** @param {Query} values */
function limits_of(values) {
  const filled = Object.keys(values).filter(key => key.startsWith("limit") && values[key]);
  return Object.fromEntries(filled.map(key => {
    const currency = values[key.replace("limit", "currency")].toUpperCase();
    return [currency, parse_amount(values[key], currency, key)];
  }));
}

/** @param {Partial<Person>} person @param {() => void} after @param {unknown} caution Shown before a demotion. */
function edit(person, after, caution = nothing) {
  const { name, role: old_role = "viewer", refund_limits = {} } = person;
  ask({
    title: name ? t("Role and passkey of {name}", { name }) : t("Add a person"),
    body: ({ role = old_role, ...values }) => html`${name ? nothing : field(t("Login name"), "person", { required: true, max: 32 })}
      <div>${select(t("Role"), "role", Object.entries(ROLES), old_role)}${aside(RIGHTS[role])}</div>${role === "support" ? limit_fields(refund_limits, values) : nothing}
      ${old_role === "operator" && role !== old_role ? caution : nothing}
      <div>${field(t("Public key of a new passkey (optional)"), "key", { hint: "pk1." })}
        ${aside(t("Get it from its owner, never from the other operator. They create it on the login page."))}</div>`,
    action: t("Submit"),
    run: values => submit({ name: name ?? values.person.toLowerCase(), role: values.role, refund_limits: limits_of(values), add_key: values.key || undefined }, person),
    after,
  });
}

/** @param {string | undefined} name Asked for if absent: certificates need not be listed. @param {() => void} after @param {unknown} caution */
const disable = (name, after, caution = nothing) => ask({
  title: name ? t("Disable {name}?", { name }) : t("Disable by name"),
  body: () => html`${name ? nothing : field(t("Login name"), "person", { required: true, max: 32 })}
    <p>${t("Their sessions, passkeys and certificate stop working at once. Enabling them again takes two operators.")}</p>${caution}`,
  action: t("Disable"),
  is_grave: true,
  run: ({ person }) => posted("/v1/staff/disable", { name: name ?? person.toLowerCase() }),
  after,
});

/** @param {Person} person @param {List} list @param {() => void} after */
function person_item(person, list, after) {
  const { name, role, disabled, refund_limits, keys, is_unlisted } = person, caution = consequence(person, list);
  const button = (/** @type {string} */ action, /** @type {string} */ title, /** @type {{ enable?: true, remove_key?: string }} */ change) => change_button(action,
    () => ask({ title, action, run: () => submit({ name, ...change }), after }), change.remove_key ?? name);
  const key = (/** @type {string} */ id) => html`<div class="inline"><code>${id}</code>
    ${button(t("Remove"), t("Remove passkey {id} of {name}?", { id, name }), { remove_key: id })}</div>`;
  return html`<li><div class="heading"><h3>${name} ${role ? badge(word(role, ROLES), "info") : nothing} ${disabled ? badge(t("Disabled"), "bad") : nothing}
    ${is_unlisted ? badge(t("Not listed"), "wait") : nothing}</h3>
    <div class="actions">${change_button(t("Change"), () => edit(person, after, caution), name)}
      ${disabled ? button(t("Enable"), t("Enable {name}?", { name }), { enable: true }) : change_button(t("Disable"), () => disable(name, after, caution), name)}</div></div>
    ${aside(PURPOSES.get(name))}${facts([
      [t("Refund limit"), role === "support" && (Object.entries(refund_limits).map(([currency, limit]) => money(limit, currency)).join(" · ") || t("Cannot refund"))],
      [t("Passkeys"), keys.length ? keys.map(key) : t("None")],
    ])}</li>`;
}

/** The listed people, and the unlisted certificates in use. @param {List} list @returns {Person[]} */
function everybody({ people, unlisted = {} }) {
  const others = Object.entries(unlisted).map(([name, role]) => ({ name, role, disabled: false, refund_limits: {}, keys: [], is_unlisted: true }));
  return [...others, ...people.filter(({ name }) => !Object.hasOwn(unlisted, name))];
}

/** @param {List} list */
function warning({ people, enforced }) {
  const advice = (/** @type {string} */ text, /** @type {string} */ command) => notice("wait", html`<span>${text} <code>${command}</code></span>`);
  if (!enforced) {
    return advice(t("Unlisted certificates also have access, and appear here only if used since a site started. To reject them, list everybody and let two operators run:"),
      "payswitch admin staff enforce NAME NAME...");
  }
  if (operators(people).length >= 2) return nothing;
  return advice(t("Only one operator remains, so nothing can be approved. The holder of the CA key can appoint more:"), "payswitch admin staff recover");
}

/** @param {Visit} visit @returns {Page} */
export function open({ signal }) {
  last_sale = watch(signal, () => last_currency("", signal));
  /** @type {Watched<List>} */
  const list = watch(signal, () => get("/v1/staff", {}, signal), () => 3000);
  const listed = (/** @type {List} */ staff) => html`${warning(staff)}
    ${staff.proposals.map(proposal => notice("wait", t("{operator} has proposed a change for {name}. A second operator must enter the same.", proposal)))}
    <section class="card" aria-label=${t("Staff")}>${items(everybody(staff).map(person => person_item(person, staff, list.reload)))}</section>`;
  const view = () => html`${heading(t("Staff"), html`${list.value?.enforced ? nothing : change_button(t("Disable by name"), () => disable(undefined, list.reload))}
      ${change_button(t("Add a person"), () => edit({}, list.reload))}`)}
    <p class="lead">${t("Granting access takes two operators, and removing it takes one.")}
      ${list.value?.enforced ? t("Only the names below have access.") : nothing}</p>${loaded(list, listed)}`;
  return { title: t("Staff"), view };
}
