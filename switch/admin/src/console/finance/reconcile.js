// Has a site reconcile bills, and shows its progress.

import { html, nothing } from "./lit-html.js";
import { Failure, get, may_reconcile, post, site_now } from "./api.js";
import { day_text } from "./format.js";
import { t } from "./language.js";
import { aside, explained, notice } from "./parts.js";
import { redraw } from "./redraw.js";
import { BILLERS, word } from "./words.js";

/**
 * @typedef {{ site?: number, day: string, service: string, account: string }} Bill
 * @typedef {{ started_ms: number, total: number, finished: number, failures: { id: Bill, message: string }[] }} Run
 */

const BILLS_MAX = 500, FAILURES_SHOWN = 5, POLL_MS = 500;
const BEIJING_MS = 8 * 3_600_000, DAY_MS = 86_400_000;

/** A day of the providers' bills. @param {number} days_ago */
export const bill_day = days_ago => new Date(site_now() + BEIJING_MS - days_ago * DAY_MS).toISOString().slice(0, 10);

/** New results go to the site that has the others, whose timer then follows them up. @returns {Promise<number>} */
export async function usual_site(account = "") {
  const { days } = await get("/v1/bills", { account, limit: 1 });
  return days[0]?.id.site ?? (account ? usual_site() : (await get("/status")).site);
}

/** The state of a run a moment later. @param {number} site @param {Run} run @returns {Promise<Run>} */
export async function poll(site, { started_ms }) {
  await new Promise(resolve => setTimeout(resolve, POLL_MS));
  const run = await get("/v1/bills/progress", { site });
  if (run.started_ms !== started_ms) throw new Failure("input", t("The site has restarted or begun another run. Check the days below."));
  return run;
}

export class Reconciler {
  is_busy = false;
  /** @type {Omit<Run, "started_ms"> | undefined} */
  progress;
  /** @type {Failure | undefined} */
  failure;

  /** @param {AbortSignal} signal @param {() => void} after */
  constructor(signal, after) {
    this.signal = signal;
    this.after = after;
  }

  /** @param {string} label @param {Bill[]} bills */
  button(label, bills) {
    const possible = bills.filter(({ day, service }) => day < bill_day(0) && service in BILLERS).slice(0, BILLS_MAX);
    return may_reconcile() && possible.length ? html`<button aria-busy=${this.is_busy} @click=${() => this.start(possible)}>${label}</button>` : nothing;
  }

  notice() {
    if (this.failure) return notice("bad", explained(this.failure));
    if (!this.progress) return nothing;
    const { total, finished, failures } = this.progress;
    if (this.is_busy) return notice("info", t("Reconciling: {finished} of {total} done…", { finished, total }));
    const causes = failures.slice(0, FAILURES_SHOWN).map(({ id, message }) => aside(`${day_text(id.day)} · ${word(id.service, BILLERS)} ${id.account}: ${message}`));
    return failures.length ? notice("bad", html`<span>${t("Reconciliation failed for {failed} of {total}.", { failed: failures.length, total })}${causes}</span>`)
      : notice("info", t("Reconciliation has finished."));
  }

  /** @param {Bill[]} bills */
  async start(bills) {
    if (this.is_busy) return;
    Object.assign(this, { is_busy: true, failure: undefined, progress: { total: bills.length, finished: 0, failures: [] } });
    redraw();
    try {
      const usual = bills.find(({ site }) => site)?.site ?? await usual_site();
      const ids = bills.map(({ site = usual, service, account, day }) => ({ site, service, account, day }));
      for (const site of new Set(ids.map(id => id.site))) await this.run_at(site, ids.filter(id => id.site === site));
    } catch (error) {
      this.failure = Failure.of(error);
    }
    this.is_busy = false;
    this.after();
    redraw();
  }

  /** @param {number} site @param {Bill[]} bills */
  async run_at(site, bills) {
    const { total = 0, finished = 0, failures = [] } = this.progress ?? {};
    /** @type {Run} */
    let run = await post("/v1/bills/reconcile", { bills });
    for (; run.finished < run.total && !this.signal.aborted; redraw()) {
      run = await poll(site, run);
      this.progress = { total, finished: finished + run.finished, failures: [...failures, ...run.failures] };
    }
  }
}
