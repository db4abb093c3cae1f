// Asks before a draft is lost, erases a secret, or is saved as invalid JSON.

/** @returns {boolean} whether the page has text that has not been saved */
export function hasDraft() {
  const area = document.querySelector("[data-draft]");
  if (!(area instanceof HTMLTextAreaElement)) return false;
  const fields = [area, ...(area.form?.querySelectorAll("input") ?? [])];
  return area.dataset.draft === "unsaved" || fields.some((field) => field.value !== field.defaultValue);
}

/** @returns {boolean} whether the page may be replaced */
export function mayLeave() {
  // A draft that is being saved is offered again if the save fails.
  if (document.querySelector("form[aria-busy] [data-draft]")) return true;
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
  if (!(area instanceof HTMLTextAreaElement)) return true;
  if ("secret" in area.dataset && !area.value.trim()) return confirm("The value is empty, so saving erases the secret. Save it anyway?");
  if (new FormData(form).get("encoding") === "base64") return true;
  try {
    if (likeJSON.test(area.value) || likeJSON.test(area.defaultValue)) JSON.parse(area.value);
    return true;
  } catch (error) {
    return confirm(`The value is not valid JSON. Save it anyway?\n\n${error}`);
  }
}
