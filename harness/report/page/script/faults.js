// Faults: a row for each kind, and bands across every other chart.

const FAULT_ROW = 18;
const MAX_FAULT_LABEL = 18; // characters; a custom fault may have a longer name
const faultKinds = [...new Set(faults.map((fault) => fault.request.split(":")[0]))];
const faultsHeight = () => faultKinds.length * FAULT_ROW + 4;

function shadeFaults(context, width, height) {
  context.fillStyle = colours.fault;
  for (const fault of faults) {
    const from = axis.x(fault.begin_ms, width), to = axis.x(fault.end_ms ?? span.end, width);
    if (to >= LEFT && from <= width) context.fillRect(from, 0, Math.max(1, to - from), height);
  }
  if (page.window) {
    context.fillStyle = colours.bad;
    context.globalAlpha = 0.12;
    const from = axis.x(page.window.begin_ms, width), to = axis.x(page.window.end_ms, width);
    context.fillRect(from - 1, 0, Math.max(3, to - from + 2), height);
    context.globalAlpha = 1;
  }
}

function paintFaults(context, width) {
  faultKinds.forEach((kind, row) => {
    drawLabel(context, kind.length > MAX_FAULT_LABEL ? `${kind.slice(0, MAX_FAULT_LABEL - 1)}…` : kind, row * FAULT_ROW + 10);
    clipToPlot(context, width, faultsHeight(), () => {
      for (const fault of faults) {
        if (fault.request.split(":")[0] !== kind) continue;
        const from = axis.x(fault.begin_ms, width), to = axis.x(fault.end_ms ?? span.end, width);
        context.fillStyle = colours.fail;
        context.fillRect(from, row * FAULT_ROW + 3, Math.max(2, to - from - 1), 14);
        context.fillStyle = colours.paper;
        drawTextIfFits(context, fault.target, Math.max(from, LEFT) + 4, row * FAULT_ROW + 10, to - Math.max(from, LEFT) - 6);
      }
    });
  });
}

function findFault(x, y, width) {
  const ms = axis.time(x, width), kind = faultKinds[Math.floor((y - 1) / FAULT_ROW)];
  const active = faults.find((fault) => fault.request.split(":")[0] === kind && isDuring(fault, ms));
  return x > LEFT && active ? describeFault(active) : null;
}

function faultAt(x, width) {
  const active = faults.filter((fault) => isDuring(fault, axis.time(x, width)));
  return x > LEFT && active.length ? active.flatMap(describeFault) : null;
}

const isDuring = (period, ms) => period.begin_ms <= ms && ms <= (period.end_ms ?? span.end);

function describeFault(fault) {
  return [
    ["fault", fault.request],
    ["target", fault.target],
    ["active", `${formatMs(fault.begin_ms)} to ${fault.end_ms === null ? "the end" : formatMs(fault.end_ms)}`],
    ["evidence", fault.evidence],
  ];
}
