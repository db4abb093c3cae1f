// Asks before a draft is lost, or is saved as invalid JSON.

/** @returns {boolean} whether the page has text that has not been saved */
export function hasDraft() {
  const area = document.querySelector("[data-draft]");
  return area instanceof HTMLTextAreaElement && (area.value !== area.defaultValue || area.dataset.draft === "unsaved");
}

/** @returns {boolean} whether the page may be replaced */
export function mayLeave() {
  return !hasDraft() || confirm("Discard your unsaved changes?");
}

// The beginning of a JSON object or array, but not of a {{template}}, an INI [section] or a [date].
const likeJSON = /^\s*(\{(?![{%])|\[\s*([\]{"]|-?\d+(\.\d+)?\s*(,|\]?\s*$))|\[\s*\[(?![a-z]))/i;

/**
 * @param {HTMLFormElement} form
 * @returns {boolean} whether the form may be submitted
 */
export function maySave(form) {
  const area = form.querySelector("[data-draft]");
  if (!(area instanceof HTMLTextAreaElement) || new FormData(form).get("encoding") === "base64") return true;
  try {
    if (likeJSON.test(area.value) || likeJSON.test(area.defaultValue)) JSON.parse(area.value);
    return true;
  } catch (error) {
    return confirm(`The value is not valid JSON. Save it anyway?\n\n${error}`);
  }
}
