// Trades the ticket or link in the address for a session, and says what to do without one.

import { html, nothing } from "./lit-html.js";
import { Failure, post } from "./api.js";
import { t } from "./language.js";
import { keep, kept } from "./session.js";
import { empty } from "./widgets.js";

/** What the address held, until the server has accepted or rejected it. @type {{ ticket?: string, link?: string } | undefined} */
let credential;

/** Removes a ticket or link from the address and the history. Returns whether there was one. */
export function take_credential() {
  const fragment = location.hash.slice(1);
  if (!fragment || fragment.startsWith("/")) return false;
  history.replaceState(null, "", "#/");
  // WeChat on iOS reloads a page at its first address, whose ticket has expired by then.
  if (fragment === kept.ticket) return true;
  credential = fragment.startsWith("link=") ? { link: fragment.slice("link=".length) } : { ticket: fragment };
  // Whatever becomes of it, the previous user's session must not appear instead.
  keep({});
  return true;
}

/** Does nothing without a credential. After a failure, it may be called again. */
export async function log_in() {
  const sent = credential;
  if (!sent) return;
  const { ticket } = sent;
  const next = await post("/session", sent).then(session => ({ session, ticket }), error => {
    const { status, problem } = Failure.of(error);
    if (status !== 400 && status !== 401) throw error;
    return /** @type {const} */ ({ ended: ticket ? "ticket" : "link", return_url: problem.return_url });
  });
  if (credential !== sent) return;
  credential = undefined;
  keep(next, sent.link);
}

export function logged_out() {
  const { ended, return_url } = kept;
  const titles = { session: t("Your session has ended"), ticket: t("This sign-in has expired"), link: t("This link no longer works"), logout: t("You have signed out") };
  const advice = ended === "link" ? t("Ask the platform for a new link.")
    : return_url ? t("Sign in again to continue.") : t("Open the portal again from your platform, or with the link that it gave you.");
  return html`<div class="card">${empty(ended ? titles[ended] : t("You are not signed in"), advice)}
    ${ended ? nothing : html`<p class="hint">${t("If you came from WeChat, go back, tap “Copy link” at the bottom of the page, and open that link here. If that button is missing, open your original link again.")}</p>`}
    ${return_url ? html`<a class="button main wide" href=${return_url}>${t("Sign in again")}</a>` : nothing}</div>`;
}
