// Puts the page together and keeps its charts as wide as it is.

/** @param {string} heading @param {Chapter[]} chapters */
const sections = (heading, chapters) => chapters.filter(([, ...parts]) => parts.flat().some((part) => part != null))
  .map(([title, ...parts]) => h("section", h(heading, title), ...parts));

/**
 * Shows one result, two of a kind compared, or drills summed up.
 * @param {{results: Json[], files?: string[], summary?: boolean}} told
 */
function show({ results, files, summary }) {
  const [first] = results;
  charts.length = 0;
  const page = summary ? summaryPage(results) : files ? comparePage(results, files)
    : "drill" in first ? drillPage(first) : "live" in first ? livePage(first)
      : "offered_rate" in first ? runPage(first) : searchPage(first);
  const { version, started_unix: started, machine } = page.origin;
  document.title = page.title;
  document.querySelector("main")?.replaceChildren(h("header", h("h1", page.title), h("p.subtitle", page.subtitle)),
    ...(results.length === 1 && first.conclusion ? [conclusion(first.conclusion)] : []),
    badges(page.badges),
    tiles(page.tiles), ...sections("h2", page.chapters),
    h("footer", [`loadgen ${version ?? ""}`, started && date(started),
      machine?.cpu && `${machine.cores} × ${machine.cpu}`].filter(Boolean).join(" · ")));
  draw();
}

try {
  show(JSON.parse(document.getElementById("results")?.textContent ?? ""));
} catch (error) {
  // The file is JSON of its kind, and says something else than its version should.
  document.querySelector("main")?.replaceChildren(h("p", `This result cannot be shown: ${error}`));
}
let wide = innerWidth;
addEventListener("resize", () => {
  // Telephones tell of each bar that comes and goes.
  if (innerWidth !== wide) draw();
  wide = innerWidth;
});
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
for (const event of ["beforeprint", "afterprint"]) {
  addEventListener(event, () => {
    document.documentElement.classList.toggle("paper", event === "beforeprint");
    draw();
  });
}
