// Uploads a CSV bill, and waits until it is reconciled.

import { html, nothing } from "./lit-html.js";
import { address, with_query } from "./address.js";
import { Failure, get, may_reconcile, post } from "./api.js";
import { ask } from "./dialog.js";
import { count } from "./format.js";
import { t } from "./language.js";
import { field, form_data, select, unreadable_file } from "./parts.js";
import { bill_day, poll, usual_site } from "./reconcile.js";

const BYTES_MAX = 48 << 20, COMPRESS_FROM = 1 << 20;
/** The first bytes of gzip, zip and UTF-16, none of which the site reads inside gzip. */
const SENT_AS_IS = ["31,139", "80,75", "255,254", "254,255"];

/** The site allows 50 seconds, which is too short for a large file on an office's uplink. @param {Blob} file */
async function compressed(file) {
  const start = new Uint8Array(await file.slice(0, 2).arrayBuffer()).join();
  return file.size < COMPRESS_FROM || SENT_AS_IS.includes(start) ? file : new Response(file.stream().pipeThrough(new CompressionStream("gzip"))).blob();
}

/** @param {Query} values @param {number} [site] @returns {Promise<Outcome>} */
async function upload({ account, day }, site) {
  const file = await compressed(/** @type {File} */ (form_data().get("bill"))).catch(unreadable_file);
  if (file.size > BYTES_MAX) throw new Failure("input", t("The file is larger than 48 MiB.")).at("bill");
  const id = { site: site ?? await usual_site(account), service: "csv", account, day };
  let run = await post(with_query("/v1/bills/upload", id), file);
  while (run.finished < run.total) run = await poll(id.site, run);
  if (run.failures.length) throw new Failure("input", t("The bill was not reconciled: {why}", { why: run.failures[0].message }));
  const { differences, state } = (await get("/v1/bills/report", id)).result;
  const is_open = !differences && state !== "matched" && state !== "accepted";
  return [differences || is_open ? "wait" : "good",
    is_open ? t("Not finished: reconcile this day again later.") : t("The bill is reconciled: {differences}.", { differences: count(differences, "difference") }),
    site ? nothing : html`<a href=${address("bill", id)}>${t("View the report")}</a>`];
}

/** @param {string[]} accounts @param {{ site?: number, day?: string }} known @param {() => void} after */
export function upload_button(accounts, { site, day }, after) {
  const title = t("Upload a CSV bill");
  const body = () => html`<div class="fields">${select(t("Account"), "account", accounts.map(it => [it, it]))}
      ${field(t("Day"), "day", { value: day || bill_day(1), type: "date", required: true })}</div>
    ${field(t("CSV file"), "bill", { type: "file", required: true })}
    <small>${t("Columns: kind, id, reference, amount, currency, fee, time. It replaces an earlier file of that day.")}</small>`;
  const open = () => ask({ title, body, action: t("Upload"), run: values => upload(values, site), after });
  return accounts.length && may_reconcile() ? html`<button @click=${open}>${title}</button>` : nothing;
}
