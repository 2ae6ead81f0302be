// Every operation as a bar, in rows by client or by key. The status is legible without colour: ok is a full bar, fail
// is a low bar, and info is hollow and extends to the right. Only the visible rows are drawn.

const ROW = 18, MAX_HEIGHT = 460;
const rows = { names: [], of: null, until: null };
const MIN_LABEL_LENGTH = 8; // in characters
const maxDuration = operations.end.reduce((max, end, i) => Math.max(max, end - operations.call[i] || 0), 0);

const scroller = document.getElementById("timeline").parentElement;
const timelineHeight = () => Math.min(MAX_HEIGHT, rows.names.length * ROW + 4);
scroller.addEventListener("scroll", () => redraw(), { passive: true });

function assignRows(by) {
  const { count, call, end, process, key } = operations;
  const lanesByName = new Map(), busyUntil = [], workers = by === "key" ? null : mapProcessesToWorkers();
  rows.names = [];
  rows.of = new Uint32Array(count);
  rows.until = new Float64Array(count).fill(span.end);
  const last = [];
  for (let i = 0; i < count; i++) {
    const name = by === "key" ? (key[i] < 0 ? "(no key)" : getText(key[i])) : workers[process[i]];
    let lanes = lanesByName.get(name);
    if (!lanes) lanesByName.set(name, (lanes = []));
    let row = lanes.find((lane) => busyUntil[lane] <= call[i]); // overlapping operations get separate rows
    if (row === undefined) {
      row = rows.names.length;
      rows.names.push(name);
      lanes.push(row);
    }
    busyUntil[row] = Number.isNaN(end[i]) ? call[i] : end[i];
    rows.of[i] = row;
    if (last[row] !== undefined) rows.until[last[row]] = call[i];
    last[row] = i;
  }
  sortRows();
  scroller.firstElementChild.style.height = `${rows.names.length * ROW + 4}px`;
}

// After an indeterminate operation, a worker continues as a new process. All processes of a worker share a row.
function mapProcessesToWorkers() {
  const { count, process } = operations;
  const last = new Map(), free = [], names = {};
  for (let i = 0; i < count; i++) last.set(process[i], i);
  for (let i = 0; i < count; i++) {
    const name = getText(process[i]);
    if (page.workers && /^\d+$/.test(name)) names[process[i]] ??= `worker ${Number(name) % page.workers}`;
    names[process[i]] ??= free.length ? free.shift() : `process ${name}`;
    if (last.get(process[i]) === i && operations.status[i] === INFO) free.push(names[process[i]]);
  }
  return names;
}

// Sorts the rows by name, comparing numbers by value, so that rows with the same name are adjacent.
function sortRows() {
  const order = rows.names.map((_, row) => row);
  const collator = new Intl.Collator("en", { numeric: true });
  order.sort((a, b) => collator.compare(rows.names[a], rows.names[b]) || a - b);
  const newRow = new Uint32Array(order.length);
  order.forEach((row, position) => (newRow[row] = position));
  rows.names = order.map((row) => rows.names[row]);
  rows.of = rows.of.map((row) => newRow[row]);
}

let scrollOffset = 0; // read from the DOM once per redraw, not once per operation
const getRowTop = (row) => row * ROW + 2 - scrollOffset;

function paintTimeline(context, width, height) {
  drawGrid(context, width, height);
  scrollOffset = scroller.scrollTop;
  const first = Math.floor(scrollOffset / ROW), last = Math.min(rows.names.length, first + Math.ceil(height / ROW) + 1);
  for (let row = first; row < last; row++) {
    if (row === first || rows.names[row] !== rows.names[row - 1]) drawLabel(context, rows.names[row], getRowTop(row) + ROW / 2);
  }
  paintPixels(context, width, height, (fill) => {
    for (const matching of matches ? [0, 1] : [1]) {
      for (const status of [OK, FAIL]) paintBars(fill, width, status, matching, first, last);
    }
  });
  clipToPlot(context, width, height, () => {
    paintIndeterminate(context, width, first, last);
    paintTexts(context, width, first, last);
    paintHighlights(context, width);
  });
}

// Returns the first position in `indexes` whose operation was called at or after `ms`.
function findFirstCalledAt(indexes, ms) {
  let low = 0, high = indexes.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (operations.call[indexes[middle]] < ms) low = middle + 1;
    else high = middle;
  }
  return low;
}

function paintBars(fill, width, status, matching, first, last) {
  const { call, end } = operations, indexes = indexesByStatus[status], colour = pixel[STATUS[status]][matching];
  const scale = (width - LEFT - RIGHT) / (axis.end - axis.begin), barHeight = status === OK ? ROW - 4 : 5;
  for (let position = findFirstCalledAt(indexes, axis.begin - maxDuration); position < indexes.length; position++) {
    const i = indexes[position], row = rows.of[i];
    if (call[i] > axis.end) break;
    if (end[i] < axis.begin || row < first || row >= last || (matches && matches[i] !== matching)) continue;
    const barWidth = (end[i] - call[i]) * scale; // a pixel between one bar and the next
    fill(LEFT + (call[i] - axis.begin) * scale, getRowTop(row) + ROW - 4 - barHeight, barWidth > 3 ? barWidth - 1 : barWidth, barHeight, colour);
  }
}

function paintIndeterminate(context, width, first, last) {
  context.strokeStyle = colours.info;
  for (const i of indexesByStatus[INFO]) {
    const row = rows.of[i];
    if (operations.call[i] > axis.end) break;
    if (rows.until[i] < axis.begin || row < first || row >= last) continue;
    const from = axis.x(operations.call[i], width), to = axis.x(rows.until[i], width);
    context.globalAlpha = !matches || matches[i] ? 1 : 0.15;
    context.strokeRect(Math.max(from, LEFT - 9) + 0.5, getRowTop(row) + 0.5, Math.max(2, Math.min(to, width) - Math.max(from, LEFT - 9) - 2), ROW - 5);
  }
  context.globalAlpha = 1;
}

// Labels each bar with its operation if there is enough room.
function paintTexts(context, width, first, last) {
  const { call, end, status, count } = operations, minDuration = 40 * ((axis.end - axis.begin) / (width - LEFT - RIGHT));
  for (let i = lowerBound(call, axis.begin - maxDuration); i < count && call[i] <= axis.end; i++) {
    const until = status[i] === INFO ? rows.until[i] : end[i], row = rows.of[i];
    if (until - call[i] < minDuration || row < first || row >= last) continue;
    const from = Math.max(axis.x(call[i], width), LEFT) + 4, to = Math.min(axis.x(until, width), width - RIGHT) - 4;
    if (to - from < MIN_CHARACTER_WIDTH * MIN_LABEL_LENGTH) continue;
    context.fillStyle = status[i] === OK ? colours.paper : colours.ink;
    drawTextIfFits(context, formatOperation(i), from, getRowTop(row) + (status[i] === FAIL ? 4 : 7), to - from);
  }
}

// Outlines the counterexample and the selected operation, so that they are visible at any zoom level.
function paintHighlights(context, width) {
  context.lineWidth = 2;
  context.strokeStyle = colours.bad;
  for (const i of page.window?.operations ?? []) drawOutline(context, width, i);
  context.strokeStyle = colours.ink;
  if (selected !== null) drawOutline(context, width, selected);
  context.lineWidth = 1;
}

function drawOutline(context, width, i) {
  const until = Number.isNaN(operations.end[i]) ? rows.until[i] : operations.end[i];
  const from = axis.x(operations.call[i], width), to = axis.x(until, width);
  context.strokeRect(from - 2, getRowTop(rows.of[i]) - 1, Math.max(5, to - from + 4), ROW - 2);
}

function operationAt(x, y, width) {
  const row = Math.floor((y - 1 + scrollOffset) / ROW), ms = axis.time(x, width), slack = axis.time(x + 3, width) - ms;
  let nearest = null, distance = slack;
  for (let i = lowerBound(operations.call, ms + slack) - 1; i >= 0; i--) {
    if (rows.of[i] !== row) continue;
    const until = Number.isNaN(operations.end[i]) ? rows.until[i] : operations.end[i];
    const offset = Math.max(0, operations.call[i] - ms, ms - until);
    if (offset < distance || offset === 0) [nearest, distance] = [i, offset];
    if (offset === 0 || operations.call[i] < ms) break; // operations of a row do not overlap
  }
  return nearest;
}

function findOperation(x, y, width) {
  const index = x < LEFT ? null : operationAt(x, y, width);
  return index === null ? null : describeOperation(index);
}
