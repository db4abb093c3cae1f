// Handles clicks, typing and keys on all pages.

import { hasDraft, mayLeave } from "./draft.js";
import { changeEncoding } from "./encoding.js";
import { submit, submitSoon, watchButtons } from "./forms.js";
import { syncParts, toggle } from "./live.js";
import { hasUnfinished } from "./outcomes.js";
import { download, navigate, notify } from "./router.js";

/** @param {MouseEvent} event */
function onClick(event) {
  const control = event.target instanceof Element && event.target.closest("a[href], button");
  if (control instanceof HTMLAnchorElement) {
    const plain = !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
    if (!plain || !control.href.startsWith(document.baseURI)) return;
    event.preventDefault();
    if (mayLeave()) navigate(control.href, "push");
  } else if (control instanceof HTMLButtonElement) {
    onButton(control);
  }
}

/** @param {HTMLButtonElement} button */
function onButton(button) {
  const { copy, load, into, pause } = button.dataset;
  const target = document.getElementById(into ?? pause ?? "");
  if (copy !== undefined) {
    void copyText(decodeURIComponent(copy) || (button.previousElementSibling?.textContent ?? ""));
  } else if (button.dataset.download) {
    void download(button.dataset.download);
  } else if (load && target) {
    target.dataset.src = load;
    target.dataset.loaded = "";
    target.tabIndex = -1;
    target.focus({ preventScroll: true }); // the button may be about to disappear
    syncParts();
  } else if (pause && target) {
    toggle(target);
  }
}

/**
 * @param {string} text
 * @returns {Promise<void>}
 */
async function copyText(text) {
  try {
    await navigator.clipboard.writeText(text);
    notify("Copied to the clipboard.");
  } catch {
    // Browsers offer navigator.clipboard only over HTTPS and on loopback.
    document.oncopy = (event) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    notify(document.execCommand("copy") ? "Copied to the clipboard." : "The browser did not allow copying.");
    document.oncopy = null;
  }
}

/** @param {SubmitEvent} event */
function onSubmit(event) {
  event.preventDefault();
  const form = event.target;
  if (form instanceof HTMLFormElement && form.closest("main")) submit(form, event.submitter);
}

/** @param {Event} event */
function onInput({ target }) {
  if (target instanceof HTMLSelectElement && target.dataset.encoding) changeEncoding(target);
  const form = target instanceof Element && target.closest("form[data-auto]");
  if (form instanceof HTMLFormElement) submitSoon(form);
}

/** @param {KeyboardEvent} event */
function onKey(event) {
  const typing = event.target instanceof Element && event.target.matches("input, textarea, select");
  if (typing || event.ctrlKey || event.metaKey || event.altKey) return;
  /** @type {Element | undefined} */
  let wanted = [...document.querySelectorAll("[data-shortcut]")].find((e) => e.getAttribute("data-shortcut") === event.key);
  if (event.key === "j" || event.key === "k") {
    const rows = [...document.querySelectorAll("main tbody tr")].filter((row) => row.querySelector("a[href]"));
    const at = rows.findIndex((row) => row.contains(document.activeElement));
    wanted = rows[at + (event.key === "j" ? 1 : -1)]?.querySelector("a[href]") ?? undefined;
  }
  if (!(wanted instanceof HTMLElement)) return;
  event.preventDefault();
  wanted.focus();
}

/** Installs the handlers. */
export function listen() {
  document.addEventListener("click", onClick);
  document.addEventListener("submit", onSubmit);
  document.addEventListener("input", onInput);
  document.addEventListener("keydown", onKey);
  addEventListener("beforeunload", (event) => {
    if (hasDraft() || hasUnfinished()) event.preventDefault();
  });
  watchButtons();
}
