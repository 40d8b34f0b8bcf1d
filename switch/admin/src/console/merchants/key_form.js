// The fields for an account's keys. They are sent once, and no page can show them again.

import { html, nothing } from "./lit-html.js";
import { Failure, get, post, session } from "./api.js";
import { by_code, t } from "./language.js";
import { aside, field, form_data, select, unreadable_file } from "./parts.js";
import { set_name } from "./words.js";

/** @import { Account, Keys, Version } from "./keys.js" */

const FILE_BYTES_MAX = 20 << 10, POLL_MS = 500, POLLS_MAX = 40, ASSIGN_RETRIES = 6;
const pause = () => new Promise(resolve => setTimeout(resolve, POLL_MS));

/** Each wallet's fields. @type {Record<string, Record<string, string>>} */
const LABELS = {
  wechatpay: {
    certificate: t("API certificate (apiclient_cert.pem)"), key: t("Private key (apiclient_key.pem)"),
    api_key: t("API v3 key"), api_v2_key: t("API v2 key (for code-v2 and agreements)"),
    public_key: t("WeChat Pay's public key (pub_key.pem)"), public_key_id: t("Public key ID"), appid: t("Default appid"),
    "appids.page": t("appids of JSAPI and mini programs"), "appids.app": t("appids of apps"), "appids.h5": t("appids of H5"),
    "appids.qr": t("appids of QR codes"), "appids.code": t("appid of barcodes"),
    app_secret: t("AppSecret"), app_secret_appid: t("appid of the AppSecret"), verification_file: t("Domain verification file (MP_verify_….txt)"),
    global: t("Where the account is"),
  },
  alipay: {
    key: t("Application's private key"), alipay_key: t("Alipay's public key"), certificate: t("Application's certificate (appCertPublicKey.crt)"),
    alipay_certificate: t("Alipay's certificate (alipayCertPublicKey_RSA2.crt)"), root: t("Root certificate (alipayRootCert.crt)"),
    seller_id: t("Seller ID (optional)"), qr_product_code: t("QR product"), service_provider: t("Service provider"),
  },
  qfpay: { key: t("The app code's key") },
};
/** The fields that only one mode has: with the wallet's public key, or with its certificates. @type {Record<string, Record<string, string[]>>} */
const MODES = {
  wechatpay: { key: ["public_key", "public_key_id"], certificates: [] },
  alipay: { key: ["alipay_key"], certificates: ["certificate", "alipay_certificate", "root"] },
  qfpay: { key: ["key"], certificates: [] },
};

/** The fields that are not secret. */
const SETTINGS = /^(appid|appids\.\w+|app_secret_appid|public_key_id|global|seller_id|qr_product_code|service_provider)$/;
export const IGNORED = t("A keys file at the sites has this account. Keys and settings entered here are ignored until it is removed from that file.");

const kind_of = (/** @type {string} */ set) => set.split(":")[0];
/** @param {string} set */
export const takes_keys = set => kind_of(set) in LABELS;
/** @param {string} set @param {string} name */
export const key_label = (set, name) => LABELS[kind_of(set)][name] ?? name;
/** Keys belong to the partner or application, in all sets of accounts. @param {Account} account */
export const key_owner = ({ service, account }) => ({ service: kind_of(service), account: account.split("/")[0] });

/** The version that a change builds on, as at the site. @param {Keys} keys @returns {Version | null} */
export const base_version = ({ proposed, pending, current }) => (proposed?.operator === session()?.name && !proposed?.removes ? proposed : null) ?? pending ?? current;

/** The appid that gets an AppSecret if none is named, as at the site. @param {Query} settings */
const page_appid = (settings, prefix = "") => (settings[`${prefix}appids.page`] || settings[`${prefix}appid`] || "").split(",")[0].trim();

/** The appid of a version's AppSecret, if it has one. @param {Version | null} version */
export const secret_appid = version => (version?.fingerprints.app_secret ? version.settings.app_secret_appid ?? page_appid(version.settings) : "");
/** @param {Version | null} version @returns {Query} */
export const fields_of = version => ({ ...version?.fingerprints, ...version?.settings });
/** @param {string} set @param {Version | null} stored */
const mode_of = (set, stored) => (!stored || MODES[kind_of(set)].key[0] in stored.fingerprints ? "key" : "certificates");

/** Warns if these fields, in place of those in use, leave WeChat no way to identify payers. No probe notices that. @param {Keys} keys @param {Query} next */
export function sign_in_loss({ current, in_file, default_appid = "", checkout_appid: appid }, next) {
  if (!current || in_file || appid === undefined) return "";
  const works = (/** @type {Query} */ it) => it.app_secret || (appid && (it["appids.page"] || it.appid || default_appid).split(",").some(own => own.trim() === appid));
  return works(fields_of(current)) && !works(next)
    ? t("Payments inside WeChat stop for all merchants of this account. They need an AppSecret, or the checkout's appid {appid} among the appids of JSAPI.", { appid }) : "";
}

/** One line for each field that changes. @param {string} set @param {Query} from @param {Query} changes */
export const change_lines = (set, from, changes) => Object.entries(changes).filter(([name, value]) => value !== (from[name] ?? "")).map(([name, value]) =>
  html`${key_label(set, name)}: ${SETTINGS.test(name) ? `${from[name] ?? "–"} → ${value || "–"}` : value ? t("changed") : t("removed")}<br>`);

/** The texts and files in a field of the open form. @param {string} set @param {string} name */
const given = (set, name) => form_data().getAll(`${set}.${name}`).filter(it => (it instanceof File ? it.name : it.trim()));
/** Whether a form is open and has anything for this account's keys. @param {string} set @param {Query} values */
export const has_keys = (set, values) => `${set}.mode` in values && !!document.querySelector("dialog > form")
  && Object.keys(LABELS[kind_of(set)]).some(name => given(set, name).length);

/**
 * The fields of an account that is about to be assigned. A sub-merchant or seller has no keys of its own, so its fields are folded.
 * @param {string} set @param {string | undefined} account @param {Query} values
 */
export function new_key_fields(set, account, values) {
  if (!takes_keys(set) || !(account || has_keys(set, values))) return nothing;
  return html`<details ?open=${!account?.includes("/") || has_keys(set, values)}><summary>${t("The account's keys")}</summary>
    <p class="soft">${t("Leave them empty if the sites already have them.")}</p>${key_fields(set, values, null, has_keys(set, values))}</details>`;
}

/** @param {string} set @param {Query} values @param {Version | null} stored The version that is changed. */
export function key_fields(set, values, stored, required = !stored, default_appid = "") {
  const kind = kind_of(set), first_mode = mode_of(set, stored), paired = secret_appid(stored);
  const mode = values[`${set}.mode`] ?? first_mode;
  const input = (/** @type {string} */ name, /** @type {Parameters<typeof field>[2]} */ options = {}) =>
    field(key_label(set, name), `${set}.${name}`, { value: stored?.settings[name], ...options });
  const file = (/** @type {string} */ name) => input(name, { type: "file", required });
  const file_or_text = (/** @type {string} */ name) =>
    html`<div class="pair">${input(name, { type: "file" })}<div class="masked">${field(t("or paste it"), `${set}.${name}`)}</div></div>`;
  const choice = (/** @type {string} */ name, /** @type {[string, string][]} */ options) => select(key_label(set, name), `${set}.${name}`, options, stored?.settings[name]);
  const secret = () => html`<div class="pair"><div class="masked">${input("app_secret")}</div>
    ${input("app_secret_appid", { value: paired, hint: page_appid(values, `${set}.`) || page_appid(stored?.settings ?? {}) })}</div>`;
  const wechatpay = () => html`<div class="pair">${file("certificate")}${file("key")}</div>
    <div class="pair masked">${input("api_key", { required })}${input("api_v2_key")}</div>
    ${mode === "key" ? html`<div class="pair">${file("public_key")}${input("public_key_id", { required: required || !!stored, hint: "PUB_KEY_ID_…" })}</div>` : nothing}
    <div class="pair">${input("appid", { hint: default_appid || t("The channel's setting") })}
      ${choice("global", [["", t("Mainland China")], ["true", t("Abroad (global API)")]])}</div>
    <details><summary>${t("Other appids, separated by commas")}</summary>
      <div class="pair">${["page", "app", "h5", "qr", "code"].map(way => input(`appids.${way}`))}</div></details>
    <details ?open=${!!paired}><summary>${t("The merchant's own service account")}</summary>
      ${aside(t("Needed inside WeChat if the merchant cannot bind the platform's appid. The secret stays with the appid beside it, even if the other appids change."))}
      ${paired ? select(t("Stored AppSecret of {appid}", { appid: paired }), `${set}.stored_secret`, [["", t("Keep or replace it")], ["delete", t("Delete it")]]) : nothing}
      ${values[`${set}.stored_secret`] ? nothing : secret()}${input("verification_file", { type: "file" })}</details>`;
  const alipay = () => html`${file_or_text("key")}${mode === "key" ? file_or_text("alipay_key") : MODES.alipay.certificates.map(file)}
    <div class="pair">${input("seller_id", { hint: "2088…" })}
      ${choice("qr_product_code", [["", t("The channel's setting")], ["FACE_TO_FACE_PAYMENT", t("Face-to-face payment")], ["QR_CODE_OFFLINE", t("Order QR code")]])}
      ${choice("service_provider", [["", t("No")], ["true", t("Yes")]])}</div>`;
  // QFPay has one mode, but `has_keys` looks for that field.
  if (kind === "qfpay") return html`<fieldset class="keys"><input type="hidden" name=${`${set}.mode`} value="key"><div class="masked">${input("key", { required })}</div></fieldset>`;
  /** @type {[string, string][]} */
  const modes = [["key", t("Public key mode")], ["certificates", t("Certificate mode")]];
  return html`<fieldset class="keys">${select(t("Mode"), `${set}.mode`, modes, first_mode)}${kind === "alipay" ? alipay() : wechatpay()}</fieldset>`;
}

/** Names a field as the form does. @param {string} set @param {string} message */
const rejected = (set, message) => new Failure("input", `${set_name(set)}: ${message.replace(/^[\w.]+(?=: )/, name => key_label(set, name))}`)
  .at(`${set}.${message.split(": ")[0]}`);

/** The site's rejection of a field, in the console's language. @param {string} set @param {Failure} failure */
function rejected_by_site(set, { reason, message }) {
  const [prefix = "", name] = message.match(/^(\w+)[\w.]*: /) ?? [];
  const translation = by_code(`reason.${reason}.${name}`) || by_code(`reason.${reason}`);
  return Object.assign(rejected(set, translation ? prefix + translation : message), { code: translation ? "input" : "bad_request" });
}

/** Notepad may have saved it as UTF-16. A binary file would not survive as text, so the site could not name it. @param {string} set @param {string} name @param {File} file */
async function text_of(set, name, file) {
  const reject = (/** @type {string} */ why) => Promise.reject(rejected(set, `${name}: ${why}`));
  if (!file.size || file.size > FILE_BYTES_MAX) return reject(t("this file is empty or too large"));
  const bytes = new Uint8Array(await file.arrayBuffer().catch(unreadable_file));
  // An ASN.1 sequence. That of PKCS#12 begins with version 3.
  if (bytes[0] === 0x30 && bytes[1] >= 0x80 && bytes[1] <= 0x82) {
    return reject(bytes.slice(bytes[1] - 0x7e).slice(0, 3).join() === "2,1,3"
      ? t("this is a PKCS#12 file (.p12 or .pfx). Choose the PEM file that came with it, or convert it with {command}", { command: "openssl pkcs12 -legacy -nodes -in FILE -out FILE.pem" })
      : t("this is a binary DER file. Convert it to PEM with openssl"));
  }
  return new TextDecoder(bytes[0] === 0xff ? "utf-16le" : bytes[0] === 0xfe ? "utf-16be" : "utf-8").decode(bytes);
}

/**
 * The fields that differ from those shown, so that a colleague's change to the others stays. An empty key is left out, which keeps it.
 * An empty text deletes a field.
 * @param {string} set @param {Query} shown @param {string} [shown_mode]
 */
async function entered(set, shown, shown_mode) {
  const kind = kind_of(set), mode = form_data().get(`${set}.mode`), unused = mode === shown_mode ? [] : MODES[kind][mode === "key" ? "certificates" : "key"];
  /** @type {Query} */
  const fields = {};
  for (const name of Object.keys(LABELS[kind])) {
    const [value = "", other] = given(set, name);
    if (other) throw rejected(set, `${name}: ${t("choose a file or paste the key, not both")}`);
    const text = value instanceof File ? await text_of(set, name, value) : value.trim();
    if (text !== (shown[name] ?? "") || unused.includes(name)) fields[name] = text;
  }
  if (given(set, "stored_secret").length) fields.app_secret = "";
  // A secret goes with the appid beside it, which the site cannot infer from the changed fields alone.
  const [named, page, usual] = ["app_secret_appid", "appids.page", "appid"].map(name => `${given(set, name)[0] ?? ""}`);
  const pair = named.trim() || page_appid({ "appids.page": page, appid: usual });
  if (fields.app_secret && pair !== page_appid(fields)) fields.app_secret_appid = pair;
  return fields;
}

/** What the open form changes of the version that it began with. @param {string} set @param {Version | null} stored */
export const changed_fields = (set, stored) =>
  entered(set, { ...stored?.settings, app_secret_appid: secret_appid(stored) }, stored ? mode_of(set, stored) : undefined);

/** Waits until the provider has accepted or rejected a version. @param {Account} account @param {string} version @returns {Promise<Keys>} */
export async function probed(account, version) {
  for (let polls = 1; ; polls++) {
    await pause();
    /** @type {Keys} */
    const keys = await get("/v1/account/keys", key_owner(account));
    const has_verdict = keys.in_file || keys.problems.length || (!keys.pending && keys.state === "active");
    if (polls === POLLS_MAX || (has_verdict && (keys.pending ?? keys.current)?.version === version)) return keys;
  }
}

/** @param {Account} account @param {Query} fields @returns {Promise<{ pending: boolean, version: string }>} */
export const send_keys = (account, fields) => post("/v1/account/keys", { ...key_owner(account), fields })
  .catch(failure => Promise.reject(failure.code === "bad_request" ? rejected_by_site(account.service, failure) : failure));

/**
 * Stores the keys of an account that is about to be assigned, and fails unless they work. Returns their version.
 * @param {Account} account @param {Set<string>} sent The versions that this form has stored.
 */
export async function install_keys(account, sent) {
  /** @type {Keys} */
  const before = await get("/v1/account/keys", key_owner(account));
  // A correction can clear what an earlier attempt has set, but nothing that other merchants use.
  const newest = base_version(before), is_correction = newest && (!before.current || sent.has(newest.version));
  const { pending, version } = await send_keys(account, await entered(account.service, is_correction ? fields_of(newest) : {}));
  if (!before.current || is_correction) sent.add(version);
  if (pending) throw rejected(account.service, t("a second operator must approve these keys under “To decide”. Then submit this form again."));
  const { current, problems, in_file } = await probed(account, version);
  if ((current?.version === version && !problems.length) || in_file) return version;
  throw rejected(account.service, problems.length
    ? t("the keys do not work. If the provider's response cannot be verified, check its public key or certificate; otherwise the account's ID and its own keys. Details: {why}", { why: problems[0] })
    : t("the provider has not confirmed these keys yet. Submit this form again."));
}

/** Posts a request that assigns accounts. The merchant's leader may still be probing new keys. @param {string} path @param {object} body @param {boolean} has_new_keys */
export async function assign(path, body, has_new_keys) {
  for (let left = has_new_keys ? ASSIGN_RETRIES : 0; ; left--) {
    try {
      return await post(path, body);
    } catch (error) {
      if (!left || Failure.of(error).reason !== "account_keys") throw error;
      await pause();
    }
  }
}
