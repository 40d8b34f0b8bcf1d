// The wallets' payment sheet. On the checkout's pages, it is reached through WeixinJSBridge.

/** @typedef {{number: string, amount: string, back: string | null, quit: string | null, agreement?: string}} Cashier */
/** @typedef {{result: "ok" | "cancel" | "fail", back?: string | null}} Ending */

const BRIDGE_DELAY_MS = 300;
const RECEIPT_MS = 800;
const BUTTON =
  "display:block;width:100%;margin:8px 0 0;padding:12px;border:0;border-radius:8px;" +
  "font:inherit;font-weight:600;text-align:center;cursor:pointer;color:#111;background:#eee;";

/**
 * Opens an offer, pays its order, or signs its agreement.
 * @param {string} offer
 * @param {{number?: string, signs?: boolean}} [action]
 * @returns {Promise<Cashier>}
 */
async function tap(offer, action) {
  const body = JSON.stringify({ offer, ...action, referer: document.referrer });
  const response = await fetch("/phone/tap", { method: "POST", body });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

/**
 * Styles are set by script, which the checkout's content security policy allows.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {HTMLElement} parent
 * @param {Tag} tag
 * @param {string} name
 * @param {string} style
 */
function add(parent, tag, name, style, text = "") {
  const element = document.createElement(tag);
  element.id = `wallet-${name}`;
  element.style.cssText = style;
  element.textContent = text;
  return parent.appendChild(element);
}

/**
 * Shows the sheet until the payer has paid, signed or left.
 * @param {string} offer
 * @returns {Promise<Ending>}
 */
async function show_sheet(offer) {
  const frame = "width:300px;margin:auto;padding:24px;border:0;border-radius:16px;text-align:center;";
  const sheet = add(document.body, "dialog", "sheet", `${frame}box-shadow:0 0 0 100vmax #0006`);
  add(sheet, "div", "title", "color:#666", "Simulated wallet");
  const amount = add(sheet, "div", "amount", "font-size:36px;font-weight:600");
  const status = add(sheet, "div", "result", "min-height:24px;overflow-wrap:anywhere");
  const fail = (/** @type {Error} */ error) => void (status.textContent = error.message);
  const cashier = await tap(offer).catch(fail);
  /** @type {Ending} */
  const ending = { result: cashier ? "cancel" : "fail", back: cashier?.quit };
  if (cashier) {
    const signs = Boolean(cashier.agreement);
    amount.textContent = signs ? "Agreement" : `¥${cashier.amount}`;
    status.textContent = cashier.agreement ?? "";
    const pay = add(sheet, "button", "pay", `${BUTTON}color:#fff;background:#087f3f`, signs ? "Sign" : "Pay");
    pay.onclick = async () => {
      pay.disabled = true;
      pay.disabled = Boolean(await tap(offer, signs ? { signs } : { number: cashier.number }).catch(fail));
      if (!pay.disabled) return;
      ending.result = "ok";
      ending.back = cashier.back;
      status.textContent = signs ? "Signed" : "Paid";
      setTimeout(() => sheet.close(), RECEIPT_MS);
    };
    // As at the real wallets, the offer stays valid and the merchant is not told.
    add(sheet, "button", "decline", BUTTON, signs ? "Refuse" : "Decline").onclick = () => {
      if (pay.disabled) return;
      ending.result = "fail";
      status.textContent = signs ? "Not signed" : "Declined: insufficient balance";
    };
  }
  add(sheet, "button", "leave", BUTTON, "Leave").onclick = () => sheet.close();
  sheet.showModal();
  await new Promise((closed) => sheet.addEventListener("close", closed));
  sheet.remove();
  return ending;
}

function install_bridge() {
  /**
   * @param {string} method
   * @param {unknown} parameters
   * @param {(response: {err_msg: string}) => void} done
   */
  async function invoke(method, parameters, done) {
    if (method !== "getBrandWCPayRequest") return done({ err_msg: "system:function_not_exist" });
    const { result } = await show_sheet(JSON.stringify(parameters));
    done({ err_msg: `get_brand_wcpay_request:${result}` });
  }
  Object.assign(window, { WeixinJSBridge: { invoke } });
  document.dispatchEvent(new Event("WeixinJSBridgeReady"));
}

/** @param {HTMLElement} scanner */
async function open_from_address(scanner) {
  const link = /^\/phone\/to\/(https?)(\/.*)/.exec(location.pathname + location.search);
  const offer = link ? `${link[1]}:/${link[2]}` : new URLSearchParams(location.search).get("text");
  if (!offer) return;
  scanner.hidden = true;
  const { back } = await show_sheet(offer.trim());
  scanner.hidden = false;
  // A simulated wallet never sends the browser to another host.
  if (back?.startsWith(`${location.origin}/`)) location.replace(back);
  else if (link) history.back();
}

const scanner = document.getElementById("phone-scanner");
if (scanner) await open_from_address(scanner);
else setTimeout(install_bridge, BRIDGE_DELAY_MS);

export {};
