// mdBook's index has only English words between spaces. This adds a search for the text as typed,
// which also finds Chinese, and a name inside a longer one: keep_mib in log.keep_mib.
(() => {
  const CHINESE = /\p{Script=Han}/u;
  const searchIndex = elasticlunr.Index.prototype.search;

  /** @param {string} text @param {string} term */
  const count = (text, term) => text.toLowerCase().split(term).length - 1;

  /**
   * Zero unless the section has every term. Headings and the whole phrase count most.
   * @param {Section} section @param {string[]} terms
   */
  function score({ title, body, breadcrumbs }, terms) {
    if (!terms.every((term) => count(`${breadcrumbs} ${body}`, term))) return 0;
    /** @param {string} term */
    const weight = (term) => (count(title, term) ? 3 : 0) + Math.log1p(count(`${breadcrumbs} ${body}`, term));
    return terms.reduce((sum, term) => sum + weight(term), 3 * weight(terms.join(" ")));
  }

  /**
   * The text around a term. mdBook cuts and emphasises its excerpts only at spaces.
   * @param {string} body @param {string} term
   */
  function excerpt(body, term) {
    const start = body.toLowerCase().indexOf(term);
    if (start < 0) return body.slice(0, 120);
    const end = start + term.length;
    return [body.slice(Math.max(0, start - 40), start), body.slice(start, end), body.slice(end, end + 80)].join(" ");
  }

  /** @param {string} query @param {object} options */
  elasticlunr.Index.prototype.search = function (query, options) {
    const terms = query.toLowerCase().split(/\s+/);
    const chinese = terms.find((term) => CHINESE.test(term));
    const exact = Object.entries(this.documentStore.docs)
      .map(([ref, doc]) => ({ ref, doc, score: score(doc, terms) }))
      .filter((hit) => hit.score > 0)
      .sort((a, b) => b.score - a.score);
    if (chinese) return exact.map((hit) => ({ ...hit, doc: { ...hit.doc, body: excerpt(hit.doc.body, chinese) } }));
    // The index adds other forms of a word: "retry" for "retries".
    const found = new Set(exact.map((hit) => hit.ref));
    return [...exact, ...searchIndex.call(this, query, options).filter((hit) => !found.has(hit.ref))];
  };

  // mdBook searches when a key is released, but input methods also insert text without one.
  const field = document.getElementById("mdbook-searchbar");
  field?.addEventListener("input", () => field.dispatchEvent(new KeyboardEvent("keyup")));
})();
