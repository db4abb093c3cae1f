// Reports the outcomes of changes whose pages the user has left. A report stays above every page
// until the user opens or dismisses it.

import { mayLeave } from "./draft.js";

/**
 * @typedef {object} Outcome
 * @property {"" | "warn" | "bad"} level
 * @property {string} text
 * @property {boolean} [draft] whether open leads to text that has not been saved
 * @property {() => void} [open] shows the page with the outcome
 */

const list = document.createElement("div");
list.id = "outcomes";
list.role = "alert";

/** @type {Set<{change: string}>} the changes that have no reply yet */
const pending = new Set();

/** @type {Map<Element, Outcome>} */
const shown = new Map();

// Only the texts of reports are stored, and never a draft, which may be a secret.
const storageKey = "holdfast-outcomes";

/** Adds the reports to the shell, and carries them over a reload of the tab. */
export function setUpOutcomes() {
  document.getElementById("main")?.before(list);
  for (const outcome of JSON.parse(sessionStorage.getItem(storageKey) ?? "[]")) show(outcome);
  sessionStorage.removeItem(storageKey);

  addEventListener("pagehide", () => {
    const known = [...shown.values()].map(({ level, text }) => ({ level, text }));
    const unknown = [...pending].map(({ change }) => ({ level: "warn", text: `The result of ${change} is unknown. Check the current state.` }));
    sessionStorage.setItem(storageKey, JSON.stringify([...known, ...unknown]));
  });
}

/**
 * Registers a change that is being sent.
 * @param {string} change
 * @returns {(outcome?: Outcome) => void} ends the wait, with an outcome unless the page shows it
 */
export function expectOutcome(change) {
  const entry = { change };
  pending.add(entry);
  return (outcome) => {
    const wanted = pending.delete(entry);
    if (wanted && outcome) show(outcome);
  };
}

/** @returns {boolean} whether a change has no reply yet, or a report holds a draft */
export function hasUnfinished() {
  return pending.size > 0 || [...shown.values()].some((outcome) => outcome.draft);
}

/** Removes all reports and their drafts, including those whose replies would reach the next user. */
export function clearOutcomes() {
  pending.clear();
  shown.clear();
  list.replaceChildren();
}

/** @param {Outcome} outcome */
function show(outcome) {
  const note = document.createElement("div");
  note.className = `note ${outcome.level}`;
  note.appendChild(document.createElement("span")).textContent = outcome.text;

  /** @type {(label: string, mayClose: () => boolean, then?: () => void) => void} */
  const addButton = (label, mayClose, then) => {
    const button = note.appendChild(document.createElement("button"));
    button.className = "button small";
    button.textContent = label;
    button.addEventListener("click", () => {
      if (!mayClose()) return;
      shown.delete(note);
      note.remove();
      then?.();
    });
  };
  if (outcome.open) addButton(outcome.draft ? "Show my text" : "Show", mayLeave, outcome.open);
  addButton("Dismiss", () => !outcome.draft || confirm("Discard your unsaved changes?"));

  shown.set(note, outcome);
  list.append(note);
}
