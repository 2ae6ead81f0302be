// The chart of the nodes: outages, leadership and terms, committed and applied log indexes,
// and clock offsets.

const NODE_HEIGHT = page.nodes.some((node) => node.commit.length) ? 54 : 32;
const OUTAGE_COLOURS = { down: "bad", paused: "info", silent: "fail" };

const clusterHeight = () => page.nodes.length * NODE_HEIGHT + 4;

function paintCluster(context, width, height) {
  drawGrid(context, width, height);
  const highest = Math.max(1, ...page.nodes.flatMap((node) => node.commit.map(([, index]) => index)));
  page.nodes.forEach((node, number) => {
    const top = number * NODE_HEIGHT + 4;
    drawLabel(context, node.name, top + 8);
    clipToPlot(context, width, height, () => {
      paintRoles(context, width, node, top);
      paintSteps(context, width, node.commit, (index) => top + 48 - (index / highest) * 18, []);
      paintSteps(context, width, node.applied, (index) => top + 48 - (index / highest) * 18, [2, 2]);
    });
  });
}

// A leader is a thick bar with its term, a follower a thin line, a node that is down a gap that ends with a cross.
// An outage that the status shows is a hollow bar.
function paintRoles(context, width, node, top) {
  for (const life of node.lives) {
    const from = axis.x(life.begin_ms, width), to = axis.x(life.end_ms ?? span.end, width);
    context.fillStyle = colours.faint;
    context.fillRect(from, top + 7, to - from, 2);
    if (life.begin_ms > span.begin && node.commit.length) paintCross(context, from, top + 8);
  }
  for (const outage of node.outages) {
    const from = axis.x(outage.begin_ms, width), to = axis.x(outage.end_ms ?? span.end, width);
    context.fillStyle = colours.paper;
    context.fillRect(from, top, to - from, 16);
    context.fillStyle = context.strokeStyle = colours[OUTAGE_COLOURS[outage.state]];
    context.strokeRect(from + 0.5, top + 0.5, Math.max(1, to - from - 1), 15);
    drawTextIfFits(context, outage.state, Math.max(from, LEFT) + 4, top + 8, to - Math.max(from, LEFT) - 6);
  }
  for (const leadership of node.reigns) {
    const from = axis.x(leadership.begin_ms, width), to = axis.x(leadership.end_ms ?? span.end, width);
    context.fillStyle = colours.ok;
    context.fillRect(from, top, Math.max(2, to - from), 16);
    context.fillStyle = colours.paper;
    const text = leadership.term ? `leads, term ${leadership.term}` : "leads";
    drawTextIfFits(context, text, Math.max(from, LEFT) + 4, top + 8, to - Math.max(from, LEFT) - 6);
  }
  for (const clock of node.clocks) {
    const from = axis.x(clock.begin_ms, width), to = axis.x(clock.end_ms ?? span.end, width);
    context.fillStyle = colours.bad;
    if (to > LEFT) context.fillText(`clock ${clock.offset}`, Math.max(from, LEFT) + 4, top + 24);
  }
}

function paintCross(context, x, y) {
  context.strokeStyle = colours.bad;
  context.beginPath();
  context.moveTo(x - 4, y - 4), context.lineTo(x + 4, y + 4);
  context.moveTo(x + 4, y - 4), context.lineTo(x - 4, y + 4);
  context.stroke();
}

// Draws a step function. Points outside the view are skipped, because the browser would still compute each dash.
function paintSteps(context, width, points, yOf, dash) {
  context.strokeStyle = colours.ink;
  context.setLineDash(dash);
  context.beginPath();
  let y = null;
  for (const [ms, value] of points) {
    if (ms > axis.end) break;
    const x = Math.max(axis.x(ms, width), LEFT - 4);
    if (y === null) context.moveTo(x, yOf(value));
    else context.lineTo(x, y), context.lineTo(x, yOf(value));
    y = yOf(value);
  }
  if (y !== null) context.lineTo(width - RIGHT, y);
  context.stroke();
  context.setLineDash([]);
}

function findNode(x, y, width) {
  const node = page.nodes[Math.floor((y - 4) / NODE_HEIGHT)];
  if (!node || x < LEFT) return null;
  const ms = axis.time(x, width);
  const during = (periods) => periods.find((period) => isDuring(period, ms));
  const latest = (points) => points[lowerBound(points.map(([at]) => at), ms) - 1]?.[1];
  const leadership = during(node.reigns), clock = during(node.clocks);
  const outage = during(node.outages), isTraced = node.commit.length > 0;
  if (!isTraced && !outage && !during(node.lives)) return null; // before the first sample
  const state = outage?.state ?? (!during(node.lives) ? "down" : leadership ? "leader" : isTraced ? "not leading" : "up");
  return [
    ["node", node.name],
    ["state", state === "silent" ? "silent: running, but it gave no status" : state],
    ...(node.terms.length ? [["term", String(latest(node.terms) ?? "unknown")]] : []),
    ...(isTraced ? [["committed", String(latest(node.commit) ?? 0)], ["applied", String(latest(node.applied) ?? 0)]] : []),
    ...(clock ? [["clock", clock.offset]] : []),
  ];
}
