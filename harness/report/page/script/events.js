// Filters the timeline. Its other rows become elements only then, because thousands of them slow down the first view.

const eventList = document.getElementById("events");
const highlightedEvents = [...(eventList?.children ?? [])];
let allEvents;

function createEventRow([classes, , ...cells]) {
  const row = document.createElement("div");
  row.className = classes;
  row.append(...cells.map((text) => createTextElement("span", text)));
  return row;
}

function filterEvents() {
  const node = document.getElementById("event-node").value;
  const text = document.getElementById("event-text").value.toLowerCase();
  const matches = ([, own, ...cells]) => (!node || !own || own === node) && cells.join(" ").toLowerCase().includes(text);
  const isFiltered = document.getElementById("event-all").checked || node || text;
  allEvents ??= JSON.parse(document.getElementById("event-rows").textContent);
  eventList.replaceChildren(...(isFiltered ? allEvents.filter(matches).map(createEventRow) : highlightedEvents));
  document.getElementById("event-count").value = `${eventList.children.length} of ${allEvents.length} rows`;
  eventList.scrollTop = eventList.scrollHeight;
}

if (eventList) {
  for (const id of ["event-node", "event-text", "event-all"]) document.getElementById(id).addEventListener("input", filterEvents);
  eventList.addEventListener("click", (event) => event.target.closest("#events > div")?.classList.toggle("open"));
  addEventListener("load", () => (eventList.scrollTop = eventList.scrollHeight));
}
for (const list of document.querySelectorAll("pre.operations")) {
  const showEnd = () => (list.scrollTop = list.scrollHeight);
  list.parentElement.addEventListener("toggle", showEnd);
  addEventListener("load", showEnd);
}
