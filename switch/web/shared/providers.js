// The table of providers, in the page's language.

import { IS_CHINESE } from "./language.js";

/** @type {{ kind: string, has_h5: boolean, brand: { name: string[], account_hint: string[] } }[]} */
const table = await (await fetch(new URL("providers.json", import.meta.url))).json();

export const PROVIDERS = table.map(({ kind, has_h5, brand: { name, account_hint } }) =>
  ({ kind, has_h5, name: name[Number(IS_CHINESE)], hint: account_hint[Number(IS_CHINESE)] }));
