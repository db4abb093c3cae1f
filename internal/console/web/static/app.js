// Starts the console, and handles the controls of the shell.

import { listen } from "./controls.js";
import { hasDraft, mayLeave } from "./draft.js";
import { restartParts } from "./live.js";
import { clearOutcomes, hasUnfinished, setUpOutcomes } from "./outcomes.js";
import { isAgent, onSecretChange, redeemLink, request, secret, setSecret } from "./request.js";
import { navigate, restoreAddress, setRunning, showError } from "./router.js";
import { localizeTimes } from "./time.js";

/**
 * @param {string} id
 * @returns {HTMLElement}
 */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

function setUpTheme() {
  const root = document.documentElement;
  root.dataset.theme = localStorage.getItem("holdfast-theme") ?? "";
  element("theme").addEventListener("click", () => {
    const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    const wanted = (root.dataset.theme || system) === "dark" ? "light" : "dark";
    root.dataset.theme = wanted === system ? "" : wanted;
    localStorage.setItem("holdfast-theme", root.dataset.theme);
  });
}

function setUpLogin() {
  const dialog = /** @type {HTMLDialogElement} */ (element("token-dialog"));
  const input = /** @type {HTMLInputElement} */ (element("token"));
  const form = element("token-form");
  let attempt = new AbortController();
  const endAttempt = () => {
    attempt.abort();
    attempt = new AbortController();
    form.querySelector(".form-error")?.remove();
  };

  element("token-open").addEventListener("click", () => {
    if (!secret()) return dialog.showModal();
    const keep = (hasDraft() || hasUnfinished()) && !confirm("Also discard your unsaved changes? Cancel keeps them, so that you can log in with another token.");
    if (!keep) clearOutcomes();
    setSecret("");
    reload(keep && hasDraft());
  });
  element("token-cancel").addEventListener("click", () => dialog.close());
  dialog.addEventListener("close", () => {
    endAttempt();
    input.value = "";
  });

  form.addEventListener("submit", async () => {
    endAttempt();
    const { signal } = attempt;
    const credential = input.value.trim();
    const reply = await request("login", { signal, credential });
    if (signal.aborted || !dialog.open) return;
    if (reply.state === "invalid") {
      showError(form, reply);
      return input.select();
    }

    setSecret(credential);
    dialog.close();
    reload(hasDraft());
  });
}

/**
 * Discards what the previous credentials could see, and loads the page.
 * @param {boolean} keepDraft leaves the editor in place
 */
function reload(keepDraft = false) {
  if (isAgent) element("token-open").textContent = secret() ? "Log out" : "Log in";
  if (!keepDraft) {
    element("main").replaceChildren(placeholder.cloneNode(true));
    navigate(location.href, "initial");
  }
  restartParts();
}

const placeholder = /** @type {Element} */ (document.querySelector("main .loading"));
setUpTheme();
setUpOutcomes();
if (isAgent) setUpLogin();
listen();
element("skip").addEventListener("click", () => element("main").focus());
await redeemLink();
reload();
onSecretChange(() => reload(hasDraft()));
addEventListener("popstate", async () => {
  // A new link that is pasted into this tab changes only the fragment.
  if (location.hash) {
    await redeemLink();
    reload(hasDraft());
  } else if (mayLeave()) {
    navigate(location.href, "replace");
  } else {
    restoreAddress();
  }
});
document.addEventListener("visibilitychange", () => setRunning(!document.hidden));
setInterval(() => localizeTimes(document), 5000);
