for (const button of document.querySelectorAll("pre.command button")) {
  button.hidden = false;
  button.addEventListener("click", async () => {
    const code = button.previousElementSibling;
    getSelection().selectAllChildren(code);
    try { await navigator.clipboard.writeText(code.textContent); } catch { document.execCommand("copy"); }
    button.textContent = "Copied";
    setTimeout(() => button.textContent = "Copy", 1500);
  });
}

const body = document.querySelector("#runs tbody"), heads = [...document.querySelectorAll("#runs th")];
const filter = document.getElementById("filter"), more = document.getElementById("more");
const texts = new Map();
let limit = body.rows.length;
let rows;

function allRows() {
  if (!rows) {
    const rest = document.createElement("tbody");
    rest.innerHTML = document.getElementById("rest").textContent;
    rows = [...body.rows, ...rest.rows];
  }
  return rows;
}
function rowText(row) {
  if (!texts.has(row)) texts.set(row, [...row.cells].map(cell => cell.textContent).join(" ").toLowerCase());
  return texts.get(row);
}
function show() {
  const terms = filter.value.toLowerCase().split(/\s+/).filter(Boolean);
  const found = allRows().filter(row => terms.every(term => rowText(row).includes(term)));
  body.replaceChildren(...found.slice(0, limit));
  more.hidden = found.length <= limit;
  document.getElementById("shown").textContent = !found.length ? "No matching runs."
    : more.hidden ? "" : `${limit.toLocaleString("en")} of ${found.length.toLocaleString("en")} runs are shown.`;
}
filter.addEventListener("input", show);
// After Back, a browser restores the filter's text without an input event.
addEventListener("pageshow", () => setTimeout(() => filter.value && show()));
more.addEventListener("click", () => { limit *= 5; show(); });
heads.forEach((head, i) => head.addEventListener("click", () => {
  const up = head.getAttribute("aria-sort") === "descending";
  heads.forEach(other => other.removeAttribute("aria-sort"));
  head.setAttribute("aria-sort", up ? "ascending" : "descending");
  const order = new Intl.Collator("en", {numeric: true}).compare;
  const keys = new Map(allRows().map(row => [row, row.cells[i].textContent.replaceAll(",", "")]));
  rows.sort((a, b) => (up ? 1 : -1) * order(keys.get(a), keys.get(b)));
  show();
}));
