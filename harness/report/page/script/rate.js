// The rate of each kind of operation, one row per kind on a common scale: ok above the line, fail and info below it.

const RATE_ROW = 50, GAP = 8;
const operationKinds = [...new Set(page.rates.curves.map((curve) => curve.name))];
const rateHeight = () => operationKinds.length * RATE_ROW + 4;

const findRates = (name, status) => page.rates.curves.find((curve) => curve.name === name && curve.status === status)?.values;
const rates = operationKinds.map((name) => STATUS.map((status) => findRates(name, status) ?? []));
const highest = {
  ok: Math.max(1e-9, ...rates.flatMap(([ok]) => ok)),
  other: Math.max(0, ...rates.flatMap(([, fail, info]) => fail.concat(info).map((_, bucket) => (fail[bucket] ?? 0) + (info[bucket] ?? 0)))),
};

function paintRate(context, width, height) {
  drawGrid(context, width, height);
  const scale = (RATE_ROW - GAP) / (highest.ok + highest.other), step = page.rates.width_ms;
  context.fillStyle = colours.ink;
  context.fillText(`${Number(highest.ok.toPrecision(2))} /s`, width - RIGHT + 4, GAP + 2); // the value of the highest bar
  operationKinds.forEach((name, row) => {
    const base = Math.round(row * RATE_ROW + GAP + highest.ok * scale);
    drawLabel(context, name, base - 6);
    clipToPlot(context, width, height, () => {
      for (let bucket = 0; bucket < (rates[row][OK].length || rates[row][FAIL].length || rates[row][INFO].length); bucket++) {
        const from = axis.x(span.begin + bucket * step, width), to = axis.x(span.begin + (bucket + 1) * step, width);
        if (to < LEFT || from > width) continue;
        const bar = (status, top) => {
          const barHeight = (rates[row][status][bucket] ?? 0) * scale;
          context.fillStyle = colours[STATUS[status]];
          context.fillRect(from, status === OK ? top - barHeight : top, to - from + 0.3, barHeight);
          return top + barHeight;
        };
        bar(OK, base);
        bar(INFO, bar(FAIL, base));
      }
      context.fillStyle = colours.faint;
      context.fillRect(LEFT, base, width, 1);
    });
  });
}

function findRate(x, y, width) {
  const bucket = bucketAt(page.rates, x, width);
  if (bucket === null) return null;
  return page.rates.curves.map((curve) => [`${curve.name} ${curve.status}`, `${curve.values[bucket].toFixed(1)} /s`]);
}
