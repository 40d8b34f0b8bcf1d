// The runbook that the binary brings along, from the little Markdown that it uses.

import { html, nothing } from "./lit-html.js";
import { address } from "./address.js";
import { file, watch } from "./api.js";
import { IS_CHINESE, by_code, t } from "./language.js";
import { loaded, notice, table } from "./parts.js";

/** Code, bold text and links. Another page of the manual is named, as the console lacks it. @param {string} text @returns {unknown[]} */
function inline(text) {
  return text.split(/(`[^`]+`|\*\*.+?\*\*|\[[^[\]]+\]\([^)]+\))/).map((part, at) => {
    if (at % 2 === 0) return part;
    if (part.startsWith("`")) return html`<code>${part.slice(1, -1)}</code>`;
    if (part.startsWith("*")) return html`<b>${inline(part.slice(2, -2))}</b>`;
    const [words, target] = part.slice(1, -1).split("](");
    return target.startsWith("#") ? html`<a href=${address("runbook", { at: target.slice(1) })}>${inline(words)}</a>`
      : html`${inline(words)} <small>(${target.split("#")[0]})</small>`;
  });
}

/** @param {string} text A heading, a table, a list, a piece of code or a paragraph. */
function block(text) {
  const lines = text.trimEnd().split("\n");
  if (text.startsWith("```")) return html`<pre>${lines.slice(1, -1).join("\n")}</pre>`;
  if (text.startsWith("|")) {
    const [head, , ...rows] = lines.map(line => line.split(/(?<!\\)\|/).slice(1, -1).map(cell => cell.trim().replaceAll("\\|", "|")));
    return table(head.map((name, at) => ({ name, cell: (/** @type {string[]} */ row) => inline(row[at] ?? "") })), rows);
  }
  const items = () => lines.map(line => html`<li>${inline(line.replace(/^\S+ /, ""))}</li>`);
  if (text.startsWith("- ")) return html`<ul>${items()}</ul>`;
  if (/^\d+\. /.test(text)) return html`<ol start=${parseInt(text)}>${items()}</ol>`;
  const [, level, title] = /^(#+) (.*)/.exec(text) ?? [];
  if (!level) return html`<p>${inline(text)}</p>`;
  const id = `at-${title.toLowerCase().replace(/[^\w -]/g, "").replaceAll(" ", "-")}`, words = inline(title);
  return [html`<h1>${words}</h1>`, html`<h2 id=${id}>${words}</h2>`][level.length - 1] ?? html`<h3 id=${id}>${words}</h3>`;
}

/** @param {Visit} visit @returns {Page} */
export function open({ query: { at }, signal }) {
  const runbook = watch(signal, async () => {
    const text = await (await file("/assets/runbook.md", {})).text();
    return (text.match(/^```[^]*?^```|(?:^\|.*\n)+|(?:^- .*\n)+|(?:^\d+\. .*\n)+|^.+/gm) ?? []).map(block);
  });
  let is_shown = false;
  const drawn = () => {
    if (is_shown || !runbook.value) return;
    is_shown = true;
    document.querySelector(".prose .wanted")?.classList.remove("wanted");
    const section = document.getElementById(`at-${at}`);
    section?.classList.add("wanted");
    section?.scrollIntoView();
  };
  return { title: t("Runbook"), view: () => loaded(runbook, blocks => html`${IS_CHINESE ? notice("info", by_code("english_only")) : nothing}<article class="card prose" lang="en">${blocks}</article>`), drawn };
}
