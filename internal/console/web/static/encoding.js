// Converts a draft when the user chooses another encoding, so that the text and its encoding always
// describe the same value. See draft in keys/edit.go.

/** @type {WeakMap<HTMLTextAreaElement, {text: string, base64: string}>} the latest conversion to text */
const decoded = new WeakMap();

/** @param {HTMLSelectElement} select its data-encoding is the encoding that the draft is in */
export function changeEncoding(select) {
  const area = select.form?.querySelector("[data-draft]");
  const note = select.form?.querySelector("[data-encoding-note]");
  if (!(area instanceof HTMLTextAreaElement) || !note) return;
  const from = select.dataset.encoding ?? "";
  const to = select.value;
  note.textContent = "";

  if (to === "base64" && from !== "base64") {
    // Text that was only looked at gets its original line endings back.
    const earlier = decoded.get(area);
    area.value = earlier?.text === area.value ? earlier.base64 : toBase64(withEndings(area.value, from));
    if (area.value) note.textContent = "The field now shows the same value in Base64.";
  } else if (from === "base64" && to !== "base64") {
    const base64 = area.value;
    const text = fromBase64(base64);
    if (text === undefined) {
      select.value = from;
      note.textContent = "The value stays in Base64, because it does not decode to text.";
      return;
    }
    area.value = text;
    decoded.set(area, { text: area.value, base64 });
    if (withEndings(area.value, to) !== text) note.textContent = `Saving changes all line endings to ${to.toUpperCase()}.`;
  } else {
    decoded.delete(area);
  }
  select.dataset.encoding = to;
}

/**
 * @param {string} text from a text area, whose line endings are always LF
 * @param {string} encoding
 * @returns {string}
 */
function withEndings(text, encoding) {
  return encoding === "crlf" ? text.replaceAll("\n", "\r\n") : text;
}

/**
 * @param {string} text
 * @returns {string} lines of 76 characters
 */
function toBase64(text) {
  const bytes = Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte));
  return btoa(bytes.join("")).replace(/.{1,76}/g, "$&\n");
}

/**
 * @param {string} base64
 * @returns {string | undefined} undefined unless it encodes text that a text area can hold
 */
function fromBase64(base64) {
  try {
    const bytes = Uint8Array.from(atob(base64), (c) => c.charCodeAt(0));
    if (bytes.some((byte) => byte === 0x7f || (byte < 0x20 && !"\t\n\r".includes(String.fromCharCode(byte))))) return undefined;
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}
