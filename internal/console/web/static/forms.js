// Submits forms. A change is sent only while the whole page shows what the form contains, and its
// outcome is reported on whichever page the user is by then.

import { hasDraft, maySave } from "./draft.js";
import { expectOutcome } from "./outcomes.js";
import { render } from "./render.js";
import { request } from "./request.js";
import { bookmark, holdPage, navigate, notify, showError, showReply } from "./router.js";

/** @import { Outcome } from "./outcomes.js" */
/** @import { Reply } from "./request.js" */
/** @import { Bookmark } from "./router.js" */

const main = /** @type {HTMLElement} */ (document.getElementById("main"));

/** @returns {boolean} whether the page, a part of it or one of its forms waits for a reply */
function isBusy() {
  return main.hasAttribute("aria-busy") || main.querySelector("[aria-busy]") !== null;
}

/** Shows the buttons that submit a change as disabled for as long as the page is busy. */
export function watchButtons() {
  const update = () => {
    const wanted = isBusy() ? "true" : null;
    for (const button of main.querySelectorAll("form[method=post] button:not([type=button])")) {
      if (button.ariaDisabled !== wanted) button.ariaDisabled = wanted;
    }
  };
  new MutationObserver(update).observe(main, { subtree: true, childList: true, attributeFilter: ["aria-busy", "aria-disabled"] });
}

/**
 * @param {HTMLFormElement} form
 * @param {HTMLElement | null} submitter
 * @returns {URLSearchParams}
 */
function fieldsOf(form, submitter) {
  const fields = new URLSearchParams();
  for (const [name, value] of new FormData(form, submitter)) fields.append(name, String(value));
  return fields;
}

/** @type {{form: HTMLFormElement, timer: number} | undefined} the form that waits for a pause in typing */
let typing;

function endTyping() {
  clearTimeout(typing?.timer);
  typing?.form.removeAttribute("aria-busy");
  typing = undefined;
}

/** @param {HTMLFormElement} form a form with data-auto, which the user has just changed */
export function submitSoon(form) {
  endTyping();

  // The page no longer matches the form, and neither does a reply that is under way.
  form.ariaBusy = "true";
  holdPage();

  const place = bookmark();
  const timer = window.setTimeout(() => (place.isCurrent() ? submit(form, null) : endTyping()), 200);
  typing = { form, timer };
}

/**
 * @param {HTMLFormElement} form
 * @param {HTMLElement | null} submitter
 */
export function submit(form, submitter) {
  const action = form.getAttribute("action") ?? location.pathname;
  if (form.getAttribute("method") !== "post") {
    // The query of the action is kept as it is, because it may contain bytes that are not UTF-8.
    const query = new URLSearchParams([...fieldsOf(form, submitter)].filter(([, value]) => value !== "")).toString();
    const url = query ? action + (action.includes("?") ? "&" : "?") + query : action;
    endTyping();
    navigate(url, form.hasAttribute("data-auto") ? "typing" : "push");
    return;
  }

  if (form.ariaBusy) return; // a double click
  if (isBusy()) return notify("Nothing was sent, because the page is still loading. Check it, and try again.");
  if (maySave(form)) void post(form, action, submitter);
}

/**
 * @param {HTMLFormElement} form
 * @param {string} action
 * @param {HTMLElement | null} submitter
 * @returns {Promise<void>}
 */
async function post(form, action, submitter) {
  const place = bookmark();
  const draft = hasDraft();
  const change = `“${submitter?.textContent?.trim() ?? "Submit"}” on the page “${place.title}”`;
  const report = expectOutcome(change);

  form.querySelector(".form-error")?.remove();
  const unlock = lock(form);
  const reply = await request(action, { form: fieldsOf(form, submitter) });
  unlock();

  if (!place.isCurrent()) return report(outcomeOf(reply, change, place, draft ? form : undefined));

  report();
  if (reply.notice) notify(reply.notice);
  if (reply.redirect) navigate(reply.redirect, "replace");
  else if (reply.state === "ok") showReply(place, reply);
  else showError(form.isConnected ? form : main, reply); // a live page may have lost its form
}

/**
 * Marks a form as sent. It also freezes the page's fields, because the reply would discard what the
 * user types meanwhile.
 * @param {HTMLFormElement} form
 * @returns {() => void} undoes both
 */
function lock(form) {
  const focused = document.activeElement;
  const fields = [...main.querySelectorAll("input, textarea, select")];
  form.ariaBusy = "true";
  for (const field of fields) field.toggleAttribute("inert", true);

  return () => {
    form.ariaBusy = null;
    for (const field of fields) field.removeAttribute("inert");
    if (focused instanceof HTMLElement && document.activeElement === document.body) focused.focus({ preventScroll: true });
  };
}

/**
 * Describes a reply that arrived after the user had left the page.
 * @param {Reply} reply
 * @param {string} change
 * @param {Bookmark} place
 * @param {HTMLFormElement} [draft] the form, if it contains text that exists nowhere else
 * @returns {Outcome}
 */
function outcomeOf(reply, change, place, draft) {
  const { redirect } = reply;
  if (redirect) {
    return { level: "", text: reply.notice ?? `${change} has finished.`, open: () => navigate(redirect, "push") };
  }

  // Only a conflict is answered with a page, which asks the user again.
  if (reply.state === "ok") {
    return { level: "warn", text: `Not applied: ${change} conflicts with another change.`, draft: !!draft, open: () => showReply(place, reply) };
  }

  const problem = document.createElement("div");
  render(problem, reply.html, true);
  const details = [...problem.querySelectorAll("p")].map((p) => p.textContent).join(" ");
  const open = () => {
    if (!draft) return navigate(place.url, "push");
    place.restore();
    showError(draft, reply);
  };
  return { level: "bad", text: `${reply.title}: ${change}. ${details}`, draft: !!draft, open };
}
