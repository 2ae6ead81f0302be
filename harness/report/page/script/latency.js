// The latency of each operation on a logarithmic axis, with quantiles. The quantiles cover the whole history, even if
// the page contains only a sample of its operations.

const PLOT_HEIGHT = 180, TOP = 12, BOTTOM = 8;
const DASHES = [[], [6, 3], [2, 2]];

const latency = { min: 0.1, max: 10, y: null };

function measureLatency() {
  const { count, call, end } = operations;
  let min = Infinity, max = 0;
  for (let i = 0; i < count; i++) {
    const ms = end[i] - call[i];
    if (ms > max) max = ms;
    if (ms > 0 && ms < min) min = ms;
  }
  if (max > 0) [latency.min, latency.max] = [10 ** Math.floor(Math.log10(min)), 10 ** Math.ceil(Math.log10(max) + 1e-9)];
  if (latency.max <= latency.min) latency.max = latency.min * 10;
  latency.y = Float32Array.from(end, (until, i) => latencyY(until - call[i]));
}

function latencyY(ms) {
  const fraction = Math.log(Math.max(ms, latency.min) / latency.min) / Math.log(latency.max / latency.min);
  return PLOT_HEIGHT - BOTTOM - fraction * (PLOT_HEIGHT - TOP - BOTTOM);
}

function paintLatency(context, width, height) {
  drawGrid(context, width, height);
  for (let ms = latency.min; ms <= latency.max * 1.001; ms *= 10) {
    const y = Math.round(latencyY(ms));
    context.fillStyle = colours.line;
    context.fillRect(LEFT, y, width - LEFT - RIGHT, 1);
    drawLabel(context, `${Number(ms.toPrecision(3))} ${page.unit}`, Math.max(8, y));
  }
  paintPixels(context, width, height, (fill) => {
    for (const status of [OK, INFO, FAIL]) paintPoints(fill, width, status);
  });
  clipToPlot(context, width, height, () => {
    page.quantiles.curves.forEach((curve, number) => paintCurve(context, width, curve.values, DASHES[number]));
  });
  labelCurves(context, width);
}

// An ok operation is a dot, a failed operation is a cross, and an indeterminate operation is a vertical line.
function paintPoints(fill, width, status) {
  const { call } = operations, { y } = latency, indexes = indexesByStatus[status], colour = pixel[STATUS[status]][status === OK ? 2 : 1];
  const scale = (width - LEFT - RIGHT) / (axis.end - axis.begin);
  for (let index = findFirstCalledAt(indexes, axis.begin); index < indexes.length; index++) {
    const i = indexes[index];
    if (call[i] > axis.end) break;
    if (Number.isNaN(y[i]) || (matches && !matches[i])) continue;
    const x = LEFT + (call[i] - axis.begin) * scale;
    if (status === OK) fill(x - 1, y[i] - 1, 2, 2, colour);
    else fill(x, y[i] - 3, 1, 7, colour);
    if (status === FAIL) fill(x - 3, y[i], 7, 1, colour);
  }
}

// Draws one value per time bucket. A bucket without a value leaves a gap in the curve.
function paintCurve(context, width, values, dash) {
  context.strokeStyle = colours.ink;
  context.setLineDash(dash);
  context.beginPath();
  let open = false;
  const step = page.quantiles.width_ms, first = Math.floor((axis.begin - span.begin) / step) - 1;
  values.slice(0, (axis.end - span.begin) / step + 2).forEach((value, index) => {
    if (value === null || index < first) return (open = false); // dashes out of sight would be drawn one by one
    const x = axis.x(span.begin + (index + 0.5) * step, width), y = latencyY(value);
    if (open) context.lineTo(x, y);
    else context.moveTo(x - 1, y), context.lineTo(x, y);
    open = true;
  });
  context.stroke();
  context.setLineDash([]);
}

// Labels each curve at its right end, lowest first, so that the labels do not overlap.
function labelCurves(context, width) {
  const index = Math.floor((axis.end - span.begin) / page.quantiles.width_ms);
  let above = PLOT_HEIGHT + 6;
  context.fillStyle = colours.ink;
  for (const { name, values } of page.quantiles.curves) {
    const last = values.slice(0, index + 1).findLast((value) => value !== null);
    if (last === undefined) continue;
    above = Math.min(latencyY(last), above - 12);
    context.fillText(name, width - RIGHT + 4, above);
  }
}

function bucketAt(series, x, width) {
  const index = Math.floor((axis.time(x, width) - span.begin) / series.width_ms);
  return x < LEFT || index < 0 || index >= series.curves[0]?.values.length ? null : index;
}

function findLatency(x, y, width) {
  const ms = axis.time(x, width), slack = axis.time(x + 4, width) - ms;
  let nearest = null, distance = 7;
  for (let i = lowerBound(operations.call, ms - slack); i < operations.count && operations.call[i] <= ms + slack; i++) {
    const offset = Math.hypot(axis.x(operations.call[i], width) - x, latency.y[i] - y);
    if (offset < distance) [nearest, distance] = [i, offset];
  }
  if (nearest !== null) return describeOperation(nearest);
  const index = bucketAt(page.quantiles, x, width);
  if (index === null) return null;
  return page.quantiles.curves.map((curve) => [curve.name, curve.values[index] === null ? "none returned" : formatMs(curve.values[index])]);
}
