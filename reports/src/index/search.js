// Hides the runs that do not contain all words of the search.

const search = /** @type {HTMLInputElement} */ (document.querySelector("[type=search]"));
search.hidden = false;
search.addEventListener("input", () => {
  const words = search.value.toLowerCase().split(/\s+/);
  for (const row of document.querySelectorAll("a.row")) {
    const text = row.textContent.toLowerCase();
    row.toggleAttribute("hidden", !words.every((word) => text.includes(word)));
  }
});
