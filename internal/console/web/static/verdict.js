// Withdraws statements about the present from a view that is out of date.

/**
 * Replaces the content of each element with data-verdict by the value of that attribute. The next
 * reply restores the element.
 * @param {HTMLElement} view the page or a part; the parts within it withdraw their own verdicts
 */
export function withdrawVerdicts(view) {
  for (const element of view.querySelectorAll("[data-verdict]")) {
    if (element.closest("[data-src], main") !== view) continue;
    element.textContent = element.getAttribute("data-verdict");
    element.removeAttribute("data-level");
    element.setAttribute("data-withdrawn", "");
  }
}
