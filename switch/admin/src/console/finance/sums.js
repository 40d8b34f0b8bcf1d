// Adds up the groups of the books' totals. Currencies are never added to each other.

const FIGURES = /** @type {const} */ (["paid_count", "failed_count", "closed_count", "refund_count", "paid", "refunded", "net", "returned", "shared"]);

/**
 * @typedef {typeof FIGURES[number]} Figure
 * @typedef {{ day: string, currency: string, group?: string, tags_unknown?: boolean } & Partial<Record<Figure, number | bigint>>} Group
 * @typedef {{ utc_offset: string, as_of?: number, tags_missing?: boolean, groups: Group[] }} Totals
 * @typedef {{ key: string } & Record<Figure, bigint>} Sum
 */

/** @param {string} key */
const zero = key => /** @type {Sum} */ ({ key, ...Object.fromEntries(FIGURES.map(figure => [figure, 0n])) });

/**
 * For each currency, a row for each key and their total. The busiest currency and the largest row come first.
 * @param {Group[]} groups @param {(group: Group) => string} key_of
 */
export function by_currency(groups, key_of) {
  /** @type {Map<string, { rows: Map<string, Sum>, total: Sum }>} */
  const currencies = new Map();
  for (const group of groups) {
    const of = currencies.get(group.currency) ?? { rows: new Map(), total: zero("") };
    const key = key_of(group), row = of.rows.get(key) ?? zero(key);
    for (const figure of FIGURES) for (const sum of [row, of.total]) sum[figure] += BigInt(group[figure] ?? 0);
    of.rows.set(key, row);
    currencies.set(group.currency, of);
  }
  const sorted = [...currencies].map(([currency, { rows, total }]) =>
    ({ currency, total, rows: [...rows.values()].sort((a, b) => Number(b.net - a.net)) }));
  return sorted.sort((a, b) => Number(b.total.paid_count - a.total.paid_count));
}
