// The operations, decoded from columns into typed arrays. Times are in milliseconds since the start of the run.

const page = JSON.parse(document.getElementById("data").textContent);

const STATUS = ["ok", "fail", "info"];
const OK = 0, FAIL = 1, INFO = 2;

const operations = decode(page.operations);
const faults = page.faults;
const span = { begin: page.begin_ms, end: Math.max(page.end_ms, page.begin_ms + 1e-3) };

function decode(columns) {
  const count = columns.call_us.length;
  const call = new Float64Array(count), end = new Float64Array(count);
  let callUs = 0;
  for (let i = 0; i < count; i++) {
    callUs += columns.call_us[i]; // call times are delta-encoded
    call[i] = callUs / 1000;
    end[i] = columns.took_us[i] < 0 ? NaN : (callUs + columns.took_us[i]) / 1000;
  }
  return { ...columns, count, call, end, status: Uint8Array.from(columns.status) };
}

const indexesByStatus = [OK, FAIL, INFO].map((status) => {
  const indexes = new Int32Array(operations.count);
  let count = 0;
  for (let i = 0; i < operations.count; i++) if (operations.status[i] === status) indexes[count++] = i;
  return indexes.subarray(0, count);
});

const getText = (number) => operations.texts[number];

function formatOperation(i) {
  const { f, key, argument, answer } = operations;
  return [getText(f[i]), key[i] < 0 ? "" : `[${getText(key[i])}]`, getText(argument[i]), getText(answer[i])].filter(Boolean).join(" ");
}

// Returns the tooltip of operation `i` as [name, text] pairs.
function describeOperation(i) {
  const { process, line, return_line, status } = operations;
  const returned = !Number.isNaN(operations.end[i]);
  return [
    ["operation", formatOperation(i)],
    ["process", getText(process[i])],
    ["status", STATUS[status[i]] + (status[i] === INFO ? ": may take effect at any later time, or never" : "")],
    ["called", formatMs(operations.call[i])],
    ["returned", returned ? `${formatMs(operations.end[i])}, after ${formatMs(operations.end[i] - operations.call[i])}` : "never"],
    ["history", line[i] ? `line ${line[i]}${return_line[i] ? ` and ${return_line[i]}` : ""}` : ""],
  ].filter(([, text]) => text);
}

function formatMs(ms) {
  return `${ms.toLocaleString("en", { maximumFractionDigits: ms < 10 ? 3 : 1 })} ms`;
}

// Returns the first index in an ascending array whose value is at least `target`.
function lowerBound(ascending, target) {
  let low = 0, high = ascending.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (ascending[middle] < target) low = middle + 1;
    else high = middle;
  }
  return low;
}
