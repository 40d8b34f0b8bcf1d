// What a browser may lack or forbid. Android's WebView has no web storage unless its app enables it.

/** What the browser would not store. @type {Record<string, string | null>} */
const memory = history.state?.memory ?? {};
if (history.state?.memory) history.replaceState(null, "");

/** Web storage, or else this page's memory. `null` is no value. @param {"localStorage" | "sessionStorage"} name */
const storage = name => ({
  /** @param {string} key */
  get(key) {
    try {
      return key in memory ? memory[key] : window[name].getItem(key);
    } catch {
      return null;
    }
  },
  /** @param {string} key @param {string | null} value */
  set(key, value) {
    try {
      if (value === null) window[name].removeItem(key);
      else window[name].setItem(key, value);
      delete memory[key];
    } catch {
      memory[key] = value;
    }
  },
});

export const browser_storage = storage("localStorage"), tab_storage = storage("sessionStorage");

/** Reloads the page, which keeps what is only in memory. */
export function reload() {
  history.replaceState({ memory }, "");
  location.reload();
}

/** Twenty hex digits. `randomUUID` needs HTTPS. */
export const random_id = () => Array.from(crypto.getRandomValues(new Uint8Array(10)), it => it.toString(16).padStart(2, "0")).join("");

/** Returns whether it worked. @param {string} text @param {Element} near In the open dialog, if there is one. */
export async function copy(text, near) {
  if (await navigator.clipboard?.writeText(text).then(() => true, () => false)) return true;
  const field = Object.assign(document.createElement("textarea"), { value: text, readOnly: true });
  near.after(field);
  field.select();
  const is_copied = document.execCommand("copy");
  field.remove();
  return is_copied;
}
