// The entry point: sets up the tooltip, the controls and the charts, and draws them for the first time.

const tooltip = document.getElementById("tooltip");

// Shows [name, text] pairs. They are inserted as text, never as HTML, because the history is untrusted.
function showTooltip(pairs, x, y) {
  tooltip.hidden = !pairs;
  if (!pairs) return;
  tooltip.replaceChildren(...pairs.flatMap(([name, text]) => [createTextElement("dt", name), createTextElement("dd", text)]));
  const { offsetWidth: width, offsetHeight: height } = tooltip;
  tooltip.style.left = `${Math.max(4, Math.min(x + 14, innerWidth - width - 8))}px`;
  tooltip.style.top = `${Math.max(4, y + 18 + height > innerHeight ? y - height - 10 : y + 18)}px`;
}

function createTextElement(name, text) {
  const node = document.createElement(name);
  node.textContent = text;
  return node;
}

function zoomToFailure() {
  const { begin_ms, end_ms } = page.window;
  const margin = Math.max((end_ms - begin_ms) * 0.5, (span.end - span.begin) / 1000);
  axis.show(begin_ms - margin, end_ms + margin);
  scroller.scrollTop = Math.min(...page.window.operations.map((i) => rows.of[i])) * ROW - MAX_HEIGHT / 3;
}

const on = (id, event, action) => document.getElementById(id)?.addEventListener(event, action);

on("jump", "click", zoomToFailure);
on("whole", "click", KEYS[0]);
on("closer", "click", KEYS["+"]);
on("farther", "click", KEYS["-"]);
on("search", "input", (event) => search(event.target.value));
on("search", "keydown", (event) => event.key === "Enter" && selectNext(event.shiftKey ? -1 : 1));
on("rows", "change", (event) => {
  assignRows(event.target.value);
  scroller.scrollTop = 0;
  redraw();
});
if (page.window) KEYS.c = zoomToFailure;

// Each log opens a few lines above its fatal line.
for (const mark of document.querySelectorAll("pre:not(.operations) mark:first-of-type")) {
  mark.parentElement.scrollTop = mark.offsetTop - mark.parentElement.offsetTop - 100;
}

function paintRuler(context, width, height) {
  context.fillStyle = colours.ink;
  for (const [ms, text] of computeTicks(width)) context.fillText(text, Math.min(axis.x(ms, width) + 3, width - 40), height / 2);
}

readColours();
assignRows("process");
measureLatency();
addChart("ruler", () => 22, paintRuler);
addChart("faults", faultsHeight, paintFaults, findFault);
addChart("timeline", timelineHeight, paintTimeline, findOperation);
addChart("latency", () => PLOT_HEIGHT, paintLatency, findLatency);
addChart("rate", rateHeight, paintRate, findRate);
addChart("cluster", clusterHeight, paintCluster, findNode);
restoreViewFromUrl();
drawStale(isVisible);
new ResizeObserver(redraw).observe(document.body);
addEventListener("scroll", () => drawStale(isVisible), { passive: true });
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => (readColours(), redraw()));
addEventListener("beforeprint", () => {
  readColours();
  redraw();
  drawStale();
});
document.documentElement.dataset.drawn = performance.now().toFixed(0);
