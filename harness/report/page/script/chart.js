// A chart is a canvas on the shared time axis, scaled to the device pixel ratio, with the faults shaded behind it.
// Visible charts are redrawn at most once per frame. The others are redrawn when the user pauses.

const charts = [];
const ruler = document.getElementById("ruler");
const colours = {}, pixel = {};
const PAUSE_MS = 120;
const MIN_CHARACTER_WIDTH = 4; // a lower bound on the average width of a character, in pixels
let frame = 0, pause = 0;

function readColours() {
  const style = getComputedStyle(document.documentElement);
  for (const name of ["ink", "faint", "line", "paper", "ok", "fail", "info", "bad", "fault"]) {
    colours[name] = style.getPropertyValue(`--${name}`).trim();
  }
  for (const name of STATUS) pixel[name] = [toPixel(colours[name], 0.15), toPixel(colours[name]), toPixel(colours[name], 0.6)];
}

function redraw() {
  for (const chart of charts) chart.stale = true;
  frame ||= requestAnimationFrame(() => {
    frame = 0;
    drawStale(isVisible);
  });
}

function drawStale(shouldDraw = () => true) {
  for (const chart of charts) if (chart.stale && shouldDraw(chart.canvas)) chart.draw();
  clearTimeout(pause);
  if (charts.some((chart) => chart.stale)) pause = setTimeout(drawStale, PAUSE_MS);
}

function isVisible(canvas) {
  const { top, bottom } = canvas.getBoundingClientRect();
  return top < innerHeight && bottom > 0;
}

// `paint(context, width, height)` draws the chart. `hitTest(x, y, width)` returns the tooltip's pairs, or null.
function addChart(id, getHeight, paint, hitTest) {
  const canvas = document.getElementById(id);
  if (!canvas) return;
  const context = canvas.getContext("2d");
  const entry = {
    canvas,
    stale: true,
    draw() {
      const width = ruler.clientWidth, height = getHeight(), scale = devicePixelRatio || 1;
      entry.stale = false;
      if (canvas.clientWidth !== width) canvas.style.width = `${width}px`; // also where a scroll bar takes some of it
      LEFT = width < 600 ? 64 : 104;
      if (canvas.width !== Math.round(width * scale) || canvas.height !== Math.round(height * scale)) {
        canvas.style.height = `${height}px`;
        canvas.width = Math.round(width * scale);
        canvas.height = Math.round(height * scale);
      }
      context.setTransform(scale, 0, 0, scale, 0, 0);
      context.clearRect(0, 0, width, height);
      context.font = "12px system-ui, sans-serif";
      context.textBaseline = "middle";
      clipToPlot(context, width, height, () => shadeFaults(context, width, height));
      paint(context, width, height);
    },
  };
  canvas.style.height = `${getHeight()}px`;
  charts.push(entry);
  attachNavigation(canvas);
  canvas.addEventListener("pointermove", (event) => {
    const pairs = hitTest?.(event.offsetX, event.offsetY, canvas.clientWidth) ?? faultAt(event.offsetX, canvas.clientWidth);
    showTooltip(pairs, event.clientX, event.clientY);
  });
  canvas.addEventListener("pointerleave", () => showTooltip(null));
}

// Calls `draw` with the canvas clipped to the plot area, so that it cannot cover the labels.
function clipToPlot(context, width, height, draw) {
  context.save();
  context.beginPath();
  context.rect(LEFT, 0, width - LEFT - RIGHT, height);
  context.clip();
  draw();
  context.restore();
}

// Draws text only if it fits, since squeezed or truncated text is unreadable. Measuring is slow, so it is skipped for
// text that cannot possibly fit.
function drawTextIfFits(context, text, x, y, maxWidth) {
  if (maxWidth > MIN_CHARACTER_WIDTH * text.length && context.measureText(text).width <= maxWidth) context.fillText(text, x, y);
}

function drawLabel(context, text, y) {
  context.fillStyle = colours.ink;
  context.textAlign = "right";
  context.fillText(text, LEFT - 8, y, LEFT - 12);
  context.textAlign = "left";
}

function drawGrid(context, width, height) {
  context.fillStyle = colours.line;
  for (const [ms] of computeTicks(width)) {
    const x = Math.round(axis.x(ms, width));
    if (x >= LEFT) context.fillRect(x, 0, 1, height);
  }
}
