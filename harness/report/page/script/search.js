// Searches operations by value, key, process and type. All terms of a query such as `key:6 type:fail 105` must match.

let matches = null; // for each operation whether it matches; null if there is no query
let selected = null; // the index of the operation selected with the keyboard

const FIELDS = {
  key: (i, term) => operations.key[i] >= 0 && getText(operations.key[i]).toLowerCase() === term,
  process: (i, term) => getText(operations.process[i]) === term,
  type: (i, term) => STATUS[operations.status[i]] === term || getText(operations.f[i]).toLowerCase() === term,
  value: (i, term) => hasWord(getText(operations.argument[i]), term) || hasWord(getText(operations.answer[i]), term),
};

// `12` is found in `[11, 12]`, not in `112`.
function hasWord(text, term) {
  const lower = text.toLowerCase();
  for (let offset = lower.indexOf(term); offset >= 0; offset = lower.indexOf(term, offset + 1)) {
    if (!/\w/.test(lower[offset - 1] ?? "") && !/\w/.test(lower[offset + term.length] ?? "")) return true;
  }
  return false;
}

function search(query) {
  const terms = query.trim().toLowerCase().split(/\s+/).filter(Boolean).map((word) => {
    const [field, ...rest] = word.split(":");
    return field in FIELDS && rest.length ? [FIELDS[field], rest.join(":")] : [matchesAnyField, word];
  });
  selected = null;
  matches = terms.length ? new Uint8Array(operations.count) : null;
  let count = 0;
  for (let i = 0; matches && i < operations.count; i++) {
    if (terms.every(([matching, term]) => matching(i, term))) count += matches[i] = 1;
  }
  document.getElementById("found").textContent = matches ? `${count} of ${operations.count} operations` : "";
  redraw();
}

const matchesAnyField = (i, term) => Object.values(FIELDS).some((matching) => matching(i, term));

// Selects the next or previous match (or operation, if there is no query), and announces it to screen readers.
function selectNext(step) {
  const first = step > 0 ? lowerBound(operations.call, axis.begin) - 1 : lowerBound(operations.call, axis.end);
  let i = (selected ?? first) + step;
  while (i >= 0 && i < operations.count && matches && !matches[i]) i += step;
  if (i < 0 || i >= operations.count) return;
  selected = i;
  const call = operations.call[i];
  if (call < axis.begin || call > axis.end) axis.pan((call - (axis.begin + axis.end) / 2) / (axis.end - axis.begin));
  document.getElementById("spoken").textContent = describeOperation(i).map((pair) => pair.join(" ")).join("; ");
  redraw();
}

KEYS.n = () => selectNext(1);
KEYS.p = () => selectNext(-1);
