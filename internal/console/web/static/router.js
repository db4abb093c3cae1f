// Navigates between pages and submits forms.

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

/**
 * @param {HTMLFormElement} form
 * @param {HTMLElement | null} submitter
 * @param {"push" | "typing"} how
 * @returns {Promise<void>}
 */
export async function submit(form, submitter, how) {
  const action = form.getAttribute("action") ?? location.pathname;
  const fields = new URLSearchParams();
  for (const [name, value] of new FormData(form, submitter)) fields.append(name, String(value));
  if (form.getAttribute("method") !== "post") {
    // The query of the action is kept as it is, because it may contain bytes that are not UTF-8.
    const query = new URLSearchParams([...fields].filter(([, value]) => value !== "")).toString();
    navigate(query ? action + (action.includes("?") ? "&" : "?") + query : action, how);
    return;
  }
  if (form.ariaBusy) return;
  form.ariaBusy = "true";
  form.querySelector(".form-error")?.remove();
  const reply = await request(action, { form: fields });
  form.ariaBusy = null;
  if (reply.notice) notify(reply.notice);
  if (!form.isConnected) {
    if (reply.state !== "ok") notify(`The change failed: ${reply.title}.`);
  } else if (reply.redirect) {
    navigate(reply.redirect, "replace");
  } else if (reply.state === "ok") {
    page?.stop();
    if (page) page.finished = true;
    showPage(reply, true, true);
  } else {
    showError(form, reply);
  }
}

/**
 * @param {Element} parent
 * @param {Reply} reply
 */
function showError(parent, reply) {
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
