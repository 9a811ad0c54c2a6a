// Hides the runs that do not contain all words of the search. The URL keeps the search for the way back from a report.

const search = /** @type {HTMLInputElement} */ (document.querySelector("[type=search]"));

function hideOtherRuns() {
  const words = search.value.toLowerCase().split(/\s+/);
  for (const row of document.querySelectorAll("a.row")) {
    const text = row.textContent.toLowerCase();
    row.toggleAttribute("hidden", !words.every((word) => text.includes(word)));
  }
}

search.hidden = false;
search.value = new URLSearchParams(location.hash.slice(1)).get("search") ?? "";
hideOtherRuns();
search.addEventListener("input", () => {
  history.replaceState(null, "", `#${new URLSearchParams({ search: search.value })}`);
  hideOtherRuns();
});
