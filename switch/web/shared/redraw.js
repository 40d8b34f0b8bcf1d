// Whoever changes what a view shows asks for a redraw here. The frame does it.

let draw = () => {};
let is_due = false;

/** Names the function that draws everything. @param {() => void} everything */
export function draw_with(everything) {
  draw = everything;
}

/** Draws once, however often it is called in one turn. */
export function redraw() {
  if (is_due) return;
  is_due = true;
  queueMicrotask(() => {
    is_due = false;
    draw();
    dispatchEvent(new Event("redraw"));
  });
}
