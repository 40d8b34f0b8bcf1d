// The site's table of providers, in the console's language.

import { IS_CHINESE } from "./language.js";

/** @type {{ kind: string, has_h5: boolean, brand: { name: string[], account_hint: string[], wallet: object | null } }[]} */
const table = await (await fetch("/assets/providers.json")).json();

export const PROVIDERS = table.map(({ kind, has_h5, brand: { name, account_hint, wallet } }) =>
  ({ kind, has_h5, is_wallet: wallet !== null, name: name[Number(IS_CHINESE)], hint: account_hint[Number(IS_CHINESE)] }));
