// Draws the Mermaid blocks. The library is large, so only pages with a diagram load it.
(() => {
  const blocks = document.querySelectorAll("code.language-mermaid");
  if (blocks.length === 0) return;

  async function draw() {
    mermaid.initialize({ startOnLoad: false, layout: "dagre", look: "classic", theme: "neutral", fontFamily: "system-ui, sans-serif" });
    for (const [index, block] of blocks.entries()) {
      const figure = document.createElement("figure");
      figure.className = "diagram";
      figure.innerHTML = (await mermaid.render(`diagram-${index}`, block.textContent)).svg;
      figure.style.setProperty("--natural-width", figure.querySelector("svg")?.style.maxWidth ?? null);
      block.closest("pre")?.replaceWith(figure);
    }
    // The diagrams have moved the heading that the address names.
    document.querySelector(":target")?.scrollIntoView();
  }

  const script = document.createElement("script");
  script.src = `${path_to_root}mermaid.js`;
  script.onload = draw;
  document.head.append(script);
})();
