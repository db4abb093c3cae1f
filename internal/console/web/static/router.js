// Navigates between pages.

import { Loader, setPartsRunning, syncParts } from "./live.js";
import { render } from "./render.js";
import { request } from "./request.js";

/** @import { Reply } from "./request.js" */

const main = /** @type {HTMLElement} */ (document.getElementById("main"));

/** @type {Loader | undefined} */
let page;

/**
 * Shows the page at url.
 * @param {string} url
 * @param {"push" | "replace" | "typing" | "initial"} how "typing" keeps the focus and the fields
 */
export function navigate(url, how) {
  const to = new URL(url, document.baseURI);
  if (how === "push" && to.href !== location.href) history.pushState(null, "", to);
  else history.replaceState(null, "", to);
  page?.stop();
  main.setAttribute("aria-busy", "true");
  page = new Loader(main, to.href, (reply, first) => {
    if (reply.redirect) navigate(reply.redirect, how === "push" ? "replace" : how);
    else showPage(reply, first && how !== "typing", how !== "initial");
  });
  markCurrent(to);
  page.start();
}

/**
 * @param {Reply} reply
 * @param {boolean} fresh whether this is a different page
 * @param {boolean} moveFocus
 */
function showPage(reply, fresh, moveFocus) {
  main.removeAttribute("aria-busy");
  document.title = reply.title ? `${reply.title} · Holdfast` : "Holdfast";
  render(main, reply.html, fresh);
  syncParts();
  if (!fresh) return;
  scrollTo(0, 0);
  const wanted = main.querySelector("[autofocus]");
  if (wanted instanceof HTMLElement) wanted.focus();
  else if (moveFocus) main.focus({ preventScroll: true });

  // What the user types continues a suggestion, such as the folder of a new key.
  if (wanted instanceof HTMLInputElement && wanted.selectionStart !== null) wanted.selectionStart = wanted.value.length;
}

/** Returns to the address of the page, after the user has declined to leave the page. */
export function restoreAddress() {
  history.pushState(null, "", page?.url);
}

/** @param {URL} to */
function markCurrent(to) {
  const links = [...document.querySelectorAll(".sidebar nav a")].filter((a) => a instanceof HTMLAnchorElement);
  const matches = links.filter((a) => `${to.pathname}/`.startsWith(`${a.pathname}/`));
  const best = matches.sort((a, b) => b.pathname.length - a.pathname.length)[0];
  for (const a of links) a.ariaCurrent = a === best ? "page" : null;
}

/** @param {boolean} running whether the page and its parts keep loading */
export function setRunning(running) {
  if (running) page?.start();
  else page?.stop();
  setPartsRunning(running);
}

/** Stops loading the page, which is about to be replaced. */
export function holdPage() {
  page?.stop();
}

/**
 * One visit of a page.
 * @typedef {object} Bookmark
 * @property {string} url
 * @property {string} title
 * @property {() => boolean} isCurrent false as soon as the user begins to leave the page
 * @property {() => void} restore shows the page again as it was left, with what the user has typed
 */

/** @returns {Bookmark} */
export function bookmark() {
  const visit = page;
  const url = location.href;
  const title = document.title;
  const content = [...main.childNodes];
  const restore = () => {
    settleAt(url);
    document.title = title;
    main.replaceChildren(...content);
    syncParts();
  };
  return { url, title: title.replace(/ · Holdfast$/, ""), isCurrent: () => page === visit, restore };
}

/**
 * Shows the reply to a form in place of the form's page.
 * @param {Bookmark} place
 * @param {Reply} reply
 */
export function showReply(place, reply) {
  settleAt(place.url);
  showPage(reply, true, true);
}

/** @param {string} url the address of a page whose content must not be loaded again */
function settleAt(url) {
  if (url !== location.href) history.pushState(null, "", url);
  markCurrent(new URL(url));
  page?.stop();
  page = new Loader(main, url, () => {});
  page.finished = true;
  main.removeAttribute("aria-busy");
}

/**
 * @param {Element} parent
 * @param {Reply} reply
 */
export function showError(parent, reply) {
  const box = document.createElement("div");
  box.className = "form-error";
  parent.prepend(box);
  render(box, reply.html, true);
  box.scrollIntoView({ block: "nearest" });
}

/**
 * Saves the file at url. A plain link cannot, because a navigation does not carry the credentials.
 * @param {string} url
 * @returns {Promise<void>}
 */
export async function download(url) {
  main.querySelector(".form-error")?.remove();
  const reply = await request(url, {});
  if (!reply.file) return showError(main, reply);
  const link = document.createElement("a");
  const bytes = Uint8Array.from(atob(reply.file.data), (c) => c.charCodeAt(0));
  link.href = URL.createObjectURL(new Blob([bytes], { type: "application/octet-stream" }));
  link.download = reply.file.name;
  link.click();
  URL.revokeObjectURL(link.href);
  if (reply.notice) notify(reply.notice);
}

let noticeTimer = 0;

/** @param {string} text shown for a few seconds */
export function notify(text) {
  const box = /** @type {HTMLElement} */ (document.getElementById("notice"));
  box.textContent = text;
  clearTimeout(noticeTimer);
  noticeTimer = window.setTimeout(() => box.replaceChildren(), 6000);
}
