// Sends data requests with the credentials of this browser.

/**
 * The response to a data request. See reply in site.go.
 * @typedef {object} Reply
 * @property {string} state "ok", "offline" if the console did not respond, or the kind of problem
 * @property {string} html
 * @property {string} [title]
 * @property {number} [refresh] milliseconds until the next request
 * @property {string} [next]
 * @property {string} [redirect]
 * @property {string} [notice]
 * @property {{name: string, data: string}} [file] a download in Base64
 */

export const isAgent = document.documentElement.dataset.mode === "agent";

// Local storage belongs to one origin, including its port. Cookies are shared between ports.
const secretKey = isAgent ? "holdfast-token" : "holdfast-session";
const secretHeader = isAgent ? "X-Consul-Token" : "Holdfast-Session";

/** @returns {string} the ACL token or the session secret, or "" */
export function secret() {
  return localStorage.getItem(secretKey) ?? "";
}

/** @param {string} value the new ACL token or session secret; "" removes it */
export function setSecret(value) {
  if (value) localStorage.setItem(secretKey, value);
  else localStorage.removeItem(secretKey);
}

/** @param {() => void} changed called when another tab signs in or out */
export function onSecretChange(changed) {
  addEventListener("storage", (event) => {
    if (event.key === secretKey) changed();
  });
}

/**
 * Exchanges the secret of a one-time link for a session. If the link has been used, an existing
 * session stays valid.
 * @returns {Promise<void>}
 */
export async function redeemLink() {
  const link = new URLSearchParams(location.hash.slice(1)).get("link");
  if (!link || isAgent) return;
  history.replaceState(null, "", location.pathname + location.search);
  const response = await fetch("session", { method: "POST", body: new URLSearchParams({ link }) }).catch(() => null);
  if (response?.ok) setSecret(await response.text());
}

const mayBeApplied = "The change may have been applied. Check the current state before you try again.";

/**
 * @param {string} url
 * @param {{signal?: AbortSignal, form?: URLSearchParams, credential?: string}} options a form makes it a POST request
 * @returns {Promise<Reply>}
 */
export async function request(url, { signal, form, credential = secret() }) {
  /** @type {Record<string, string>} */
  const headers = {
    "Holdfast-Console": "1",
    "Holdfast-Zone": Intl.DateTimeFormat().resolvedOptions().timeZone,
    "Holdfast-Offset": String(-new Date().getTimezoneOffset()),
  };
  if (credential) headers[secretHeader] = credential;
  try {
    const response = await fetch(url, { method: form ? "POST" : "GET", body: form, headers, signal });
    if (response.headers.get("Content-Type")?.startsWith("application/json")) {
      /** @type {Reply} */
      const reply = await response.json();
      if (typeof reply.html !== "string") throw new Error("a proxy has answered");
      // A change can commit although its member has lost the leader or the console has timed out.
      if (form && reply.state === "unavailable") {
        const unknown = problem(reply.state, "The result is unknown", mayBeApplied);
        return { ...unknown, html: unknown.html + reply.html };
      }
      return reply;
    }
    if (response.status === 413) return problem("invalid", "A proxy refused the size of the request", "Raise the proxy's limit, such as client_max_body_size in nginx.");
    if (response.status < 500) return problem("denied", "The request was refused", await response.text());
  } catch {
    // The server is unreachable, a proxy has reported that in JSON, or the request was aborted.
  }
  if (form) return problem("offline", "The connection was lost", mayBeApplied);
  return problem("offline", isAgent ? "The agent is not responding" : "The console is not running", "This page reloads when it responds again.");
}

/**
 * Returns a reply for a problem that the server did not describe.
 * @param {string} state
 * @param {string} title
 * @param {string} detail
 * @returns {Reply}
 */
function problem(state, title, detail) {
  const box = document.createElement("div");
  box.className = "state";
  box.dataset.state = state;
  box.role = "alert";
  box.appendChild(document.createElement("h2")).textContent = title;
  box.appendChild(document.createElement("p")).textContent = detail.slice(0, 500);
  return { state, title, html: box.outerHTML };
}
