// How to get a session, for whoever has none or one that is too old.

import { html, nothing, render } from "./lit-html.js";
import { submitted, values_of } from "./address.js";
import { Failure, log_in, session, why_logged_out } from "./api.js";
import { browser_storage } from "./browser.js";
import { new_dialog } from "./dialog.js";
import { sentence } from "./format.js";
import { by_code, rich, t } from "./language.js";
import { copyable, field, notice } from "./parts.js";
import { create_passkey, log_in_with_passkey } from "./passkey.js";
import { redraw } from "./redraw.js";

const LAST_NAME = "payswitch.name";

/** By error code. @type {Record<string, string>} */
const PROBLEMS = {
  wrong_code: t("This login link does not work. A link is valid once, for two minutes, and only at the site that issued it."),
  unknown_passkey: t("This passkey is not registered for this name. Two operators must add it first."),
  no_passkeys_here: t("Passkeys are not enabled at this address. Use an address from admin.console_urls, or ask an operator to add this one."),
  staff_unlisted: t("This name is not on the staff list. Two operators must add it."),
  staff_disabled: t("An operator has disabled this person."),
  bad_request: t("A name has 1 to 32 Latin letters, digits, hyphens or underscores."),
};

/** Why the last login failed. */
export let login_problem = "";
/** The passkey that was just created. @type {{ name: string, key: string } | undefined} */
let created;
let is_busy = false;

/** @param {() => Promise<void>} step */
async function attempt(step) {
  try {
    await step();
    login_problem = "";
  } catch (error) {
    const { code, message } = Failure.of(error);
    login_problem = PROBLEMS[code] ?? (code === "passkey" ? message : by_code(`error.${code}`) || sentence(message));
  }
  redraw();
}

/** Logs in with a link or its code. @param {string} text */
export const enter = text => attempt(() => log_in(text.replace(/^.*#login=/, "")));

export function forget_problem() {
  login_problem = "";
}

/** @param {SubmitEvent} event */
async function use_passkey(event) {
  event.preventDefault();
  if (is_busy) return;
  const name = values_of(event).staff.toLowerCase();
  is_busy = true;
  await attempt(async () => {
    if (event.submitter?.id === "passkey-create") created = { name, key: await create_passkey(name) };
    else await log_in_with_passkey(name).then(() => (created = undefined));
    browser_storage.set(LAST_NAME, name);
  });
  is_busy = false;
}

const public_key = () => (created ? html`
  ${notice("info", t("Send the name {name} and this public key to two operators yourself. It is not secret. You can log in once both have added it.", created))}
  <div id="passkey-public"><small class="aside">${t("Public key")}</small>${copyable(created.key)}</div>` : nothing);

const passkey_form = () => html`<form class="inline" @submit=${use_passkey}>
  <label>${t("Your login name")}<input id="staff-name" name="staff" value=${session()?.name ?? browser_storage.get(LAST_NAME) ?? ""}
    required maxlength="32" autocomplete="username" autocapitalize="off" spellcheck="false"></label>
  <button id="passkey-login" class="main">${t("Log in with a passkey")}</button>
  <button id="passkey-create" class="quiet">${t("Create a passkey")}</button></form>${public_key()}`;

/** Both ways to log in. Either keeps the view that is open. */
export const login_steps = () => html`<div class="stack">${passkey_form()}<b>${t("Or use a certificate")}</b><ol class="steps">
  <li>${rich("In a terminal that has your certificate, run {command}", { command: copyable("payswitch admin console") })}
    <small class="aside">${rich("In the sandbox, type {command}.", { command: html`<code>login</code>` })}</small></li>
  <li>${t("Open the link that it prints, or paste it here.")}
    <form class="inline" @submit=${submitted(({ link }) => enter(link))}>${field(t("Login link"), "link", { required: true })}<button>${t("Log in")}</button></form></li></ol></div>`;

export const login_page = () => html`<section class="card login"><h1>${why_logged_out ? sentence(why_logged_out) : t("Log in to see this page")}</h1>
  ${login_problem ? notice("bad", login_problem) : nothing}${login_steps()}</section>`;

/**
 * Asks for a new login above the dialog of a change, which keeps its input.
 * @type {import("./dialog.js").Remedy}
 */
export async function renew_login({ code }) {
  if (code !== "session_too_old") return "";
  const title = t("Log in again to continue"), dialog = new_dialog(title);
  const closed = new AbortController(), { signal } = closed;
  const draw = () => render(html`<h2>${title}</h2><p>${t("This change requires a login within the last 30 minutes. Your input is kept.")}</p>
    ${login_problem ? notice("bad", login_problem) : nothing}${login_steps()}
    <div class="actions"><button @click=${() => dialog.close()}>${t("Cancel")}</button></div>`, dialog);
  addEventListener("sessionrenewed", () => dialog.close("renewed"), { signal });
  addEventListener("redraw", draw, { signal });
  draw();
  dialog.showModal();
  return new Promise(resolve => dialog.addEventListener("close", () => {
    closed.abort();
    forget_problem();
    resolve(dialog.returnValue === "renewed" ? t("You are logged in again. Nothing has changed yet: submit the form again.") : "");
  }));
}
