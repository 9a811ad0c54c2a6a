// Steps through the states of a trace of the model, or through the lanes of a cluster.

/**
 * Connects the buttons, the slider and the rows of the diagram with the state that is shown.
 * @param {Element} trace
 */
export function connectTrace(trace) {
  const slider = trace.querySelector("input");
  if (!slider) return;

  const frames = trace.querySelectorAll(".f-frame");
  // The model has one diagram for wide screens, and one for phones.
  const rows = Array.from(trace.querySelectorAll("svg, .f-lane-rows")).flatMap((diagram) =>
    Array.from(diagram.querySelectorAll(".f-row"), (row, index) => ({ row, step: index + 1 })),
  );

  /** @param {number} wanted */
  const show = (wanted) => {
    // The slider clamps its value to the steps that exist.
    slider.valueAsNumber = wanted;
    const current = slider.valueAsNumber;
    for (const [index, frame] of frames.entries()) frame.toggleAttribute("hidden", index + 1 !== current);
    for (const { row, step } of rows) row.classList.toggle("f-current", step === current);
    revealCurrentRow(trace);
  };

  slider.addEventListener("input", () => show(slider.valueAsNumber));
  for (const { row, step } of rows) row.addEventListener("click", () => show(step));
  for (const button of trace.querySelectorAll("button")) {
    button.addEventListener("click", () => show(slider.valueAsNumber + Number(button.value)));
  }

  trace.querySelector(".f-controls")?.removeAttribute("hidden");
  // Coming from the end, the first step lands at the top.
  const lanes = trace.querySelector(".f-lane-rows");
  lanes?.scrollTo(0, lanes.scrollHeight);
  show(slider.valueAsNumber);
}

/**
 * Scrolls the lanes, but not the page, to the current row.
 * @param {Element} trace
 */
function revealCurrentRow(trace) {
  const lanes = trace.querySelector(".f-lane-rows");
  const row = lanes?.querySelector(".f-current");
  if (!lanes || !(row instanceof HTMLElement)) return;

  // The margin clears the heading, and shows the neighboring rows.
  const margin = 80;
  const lowest = row.offsetTop + row.offsetHeight + margin - lanes.clientHeight;
  lanes.scrollTop = Math.min(Math.max(lanes.scrollTop, lowest), row.offsetTop - margin);
}
