// The time axis that all charts share: the visible range, and panning and zooming by wheel, drag, touch and keys.

let LEFT = 104; // room for labels, in CSS pixels; less on a narrow screen
const RIGHT = 48;

const axis = {
  begin: span.begin,
  end: span.end,
  show(begin, end) {
    const full = span.end - span.begin;
    const length = Math.min(full, Math.max(end - begin, 1e-3));
    this.begin = Math.min(Math.max(begin, span.begin), span.end - length);
    this.end = this.begin + length;
    redraw();
    saveViewInUrl();
  },
  zoom(factor, around = (this.begin + this.end) / 2) {
    this.show(around - (around - this.begin) * factor, around + (this.end - around) * factor);
  },
  pan(fraction) {
    const offset = (this.end - this.begin) * fraction;
    this.show(this.begin + offset, this.end + offset);
  },
  x(ms, width) {
    return LEFT + ((ms - this.begin) / (this.end - this.begin)) * (width - LEFT - RIGHT);
  },
  time(x, width) {
    return this.begin + ((x - LEFT) / (width - LEFT - RIGHT)) * (this.end - this.begin);
  },
};

// The visible range is kept in the URL fragment, so that it survives sharing a link and the reloading of a live run.
let saveTimer = 0;
function saveViewInUrl() {
  clearTimeout(saveTimer);
  saveTimer = setTimeout(() => {
    const whole = axis.begin === span.begin && axis.end === span.end;
    history.replaceState(null, "", whole ? "#" : `#${axis.begin.toFixed(3)}-${axis.end.toFixed(3)}`);
  }, 300);
}

function restoreViewFromUrl() {
  const match = /^#(\d+(?:\.\d+)?)-(\d+(?:\.\d+)?)$/.exec(location.hash);
  if (match && Number(match[1]) < Number(match[2])) axis.show(Number(match[1]), Number(match[2]));
}

const KEYS = {
  ArrowLeft: () => axis.pan(-0.2),
  ArrowRight: () => axis.pan(0.2),
  "+": () => axis.zoom(0.5),
  "=": () => axis.zoom(0.5),
  "-": () => axis.zoom(2),
  0: () => axis.show(span.begin, span.end),
};

function attachNavigation(canvas) {
  let dragStart = null;
  canvas.addEventListener("wheel", (event) => {
    if (!event.ctrlKey && !event.shiftKey && !event.deltaX) return; // a plain wheel scrolls the page
    event.preventDefault();
    const width = canvas.clientWidth;
    if (event.ctrlKey) axis.zoom(Math.exp(event.deltaY / 200), axis.time(event.offsetX, width));
    else axis.pan((event.deltaX || event.deltaY) / width);
  }, { passive: false });
  canvas.addEventListener("dblclick", (event) => axis.zoom(0.25, axis.time(event.offsetX, canvas.clientWidth)));
  canvas.addEventListener("pointerdown", (event) => {
    dragStart = { x: event.offsetX, begin: axis.begin, end: axis.end };
    canvas.setPointerCapture(event.pointerId);
  });
  canvas.addEventListener("pointermove", (event) => {
    if (!dragStart) return;
    const offset = ((dragStart.x - event.offsetX) / (canvas.clientWidth - LEFT - RIGHT)) * (dragStart.end - dragStart.begin);
    axis.show(dragStart.begin + offset, dragStart.end + offset);
  });
  canvas.addEventListener("pointerup", () => (dragStart = null));
  canvas.addEventListener("pointercancel", () => (dragStart = null));
  canvas.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || !(event.key in KEYS)) return;
    event.preventDefault();
    KEYS[event.key]();
  });
}

// Returns ticks at round times, about one every hundred pixels: [[ms, text], ...].
function computeTicks(width) {
  const rough = ((axis.end - axis.begin) * 100) / Math.max(width - LEFT - RIGHT, 1);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].find((factor) => factor * power >= rough) * power;
  const ticks = [];
  for (let number = Math.ceil(axis.begin / step); number * step <= axis.end; number++) {
    const ms = number * step;
    const digits = Math.max(0, -Math.floor(Math.log10(step / 1000) + 1e-9));
    ticks.push([ms, page.unit === "ms" ? `${(ms / 1000).toFixed(digits)} s` : String(Number(ms.toPrecision(12)))]);
  }
  return ticks;
}
