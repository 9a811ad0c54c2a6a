// Steps through the states of a trace of the model.

/**
 * Connects the buttons, the slider and the rows of the diagram with the state that is shown.
 * @param {Element} trace
 */
export function connectTrace(trace) {
  const slider = trace.querySelector("input");
  if (!slider) return;

  const frames = trace.querySelectorAll(".f-frame");
  // There is one diagram for wide screens, and one for phones.
  const rows = Array.from(trace.querySelectorAll("svg")).flatMap((svg) =>
    Array.from(svg.querySelectorAll(".f-row"), (row, index) => ({ row, step: index + 1 })),
  );

  /** @param {number} wanted */
  const show = (wanted) => {
    // The slider clamps its value to the steps that exist.
    slider.valueAsNumber = wanted;
    const current = slider.valueAsNumber;
    for (const [index, frame] of frames.entries()) frame.toggleAttribute("hidden", index + 1 !== current);
    for (const { row, step } of rows) row.classList.toggle("f-current", step === current);
  };

  slider.addEventListener("input", () => show(slider.valueAsNumber));
  for (const { row, step } of rows) row.addEventListener("click", () => show(step));
  for (const button of trace.querySelectorAll("button")) {
    button.addEventListener("click", () => show(slider.valueAsNumber + Number(button.value)));
  }

  trace.querySelector(".f-controls")?.removeAttribute("hidden");
  show(frames.length);
}
