// Shares a session between a browser's tabs, without putting its token into `localStorage`.

import { browser_storage, random_id } from "./browser.js";

/** @import { Login } from "./api.js" */

/** Its value changes with each logout. A tab that is asleep or closed would miss a message. */
const LOGOUT = "payswitch.logout";
const channel = new BroadcastChannel("payswitch.session");

export const last_logout = () => browser_storage.get(LOGOUT) ?? "";
export function announce_logout() {
  browser_storage.set(LOGOUT, random_id());
  // Without web storage, the other tabs learn it only in this way.
  channel.postMessage("logout");
}
/** @param {Login} login */
export const announce_login = login => channel.postMessage(login);
/** Whether nobody has logged out since this login. @param {Login} login */
export const is_current = login => (login.last_logout ?? "") === last_logout();

/**
 * Follows the other tabs, and asks them for a session if this one has none.
 * @param {{ own: () => Login | null, offered: (login: Login) => void, logged_out: () => void }} tab
 */
export function join_tabs({ own, offered, logged_out }) {
  const check = () => {
    const login = own();
    if (login && !is_current(login)) logged_out();
  };
  channel.addEventListener("message", ({ data }) => {
    check();
    const login = own();
    if (data === "logout") return login && logged_out();
    if (data !== "wanted") return is_current(data) && offered(data);
    if (login) announce_login(login);
  });
  for (const event of ["storage", "pageshow", "visibilitychange"]) addEventListener(event, check);
  check();
  // A link names its own person.
  if (!own() && !location.hash.startsWith("#login=")) channel.postMessage("wanted");
}
