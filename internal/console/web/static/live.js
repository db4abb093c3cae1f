// Loads the page and its parts, keeps them current, and reports a lost connection.

import { render } from "./render.js";
import { request } from "./request.js";
import { withdrawVerdicts } from "./verdict.js";

/** @import { Reply } from "./request.js" */

/** @type {Map<HTMLElement, {source: string, loader: Loader}>} */
const parts = new Map();

/** @type {Map<Loader, string>} why each view is out of date */
const stale = new Map();

const connectionLost = "The connection to the console is lost.";

/** Loads one element repeatedly, for as long as its replies ask for it. */
export class Loader {
  /**
   * @param {HTMLElement} element
   * @param {string} url
   * @param {(reply: Reply, first: boolean) => void} show
   */
  constructor(element, url, show) {
    this.element = element;
    this.url = url;
    this.show = show;
    this.shown = false; // any reply has been shown
    this.hasData = false; // the element shows a successful reply
    this.finished = false;
    this.control = new AbortController();
  }

  /** Starts or resumes loading. */
  start() {
    this.stop();
    this.control = new AbortController();
    if (!this.finished) void this.#run(this.control.signal);
  }

  /** Cancels the request in progress and all later requests. */
  stop() {
    this.control.abort();
    setStale(this, "");
  }

  /**
   * @param {AbortSignal} signal
   * @returns {Promise<void>}
   */
  async #run(signal) {
    // A view that resumes is already out of date, so its verdicts do not wait as long for a reply.
    for (let failures = 0, patience = 1000; !signal.aborted; patience = 10_000) {
      const overdue = setTimeout(() => this.hasData && withdrawVerdicts(this.element), patience);
      const reply = await request(this.url, { signal });
      clearTimeout(overdue);
      if (signal.aborted) return;
      const outage = reply.state === "unavailable" || reply.state === "offline";
      const wasLive = this.hasData || failures > 0;
      failures = reply.state === "ok" ? 0 : failures + 1;
      const cause = reply.state === "offline" ? connectionLost : `${reply.title}.`;
      setStale(this, outage && this.hasData ? cause : "");
      if (outage && this.hasData) withdrawVerdicts(this.element);
      if (!outage || !this.hasData) {
        const first = !this.shown;
        this.shown = true;
        this.hasData = reply.state === "ok";
        this.show(reply, first);
      }
      // A live view retries a refusal briefly, because credentials change during a CA rotation.
      const retry = outage || (reply.state === "denied" && wasLive && failures < 4);
      if (!retry && !reply.refresh && !reply.next) {
        this.finished = true;
        return;
      }
      this.url = reply.next ?? this.url;
      if (document.hidden) return; // a tab that opens in the background continues when it is shown
      await delay(retry ? Math.min(failures, 3) * 1000 : reply.refresh ?? 0, signal);
    }
  }
}

/**
 * Resolves after a delay, or when signal aborts.
 * @param {number} milliseconds
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function delay(milliseconds, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(done, milliseconds);
    signal.addEventListener("abort", done);
    function done() {
      clearTimeout(timer);
      signal.removeEventListener("abort", done);
      resolve();
    }
  });
}

/**
 * @param {Loader} loader
 * @param {string} cause the reason why its content is out of date, or ""
 */
function setStale(loader, cause) {
  if (cause) stale.set(loader, cause);
  else stale.delete(loader);
  const banner = document.getElementById("banner");
  const causes = [...stale.values()];
  const who = causes.includes(connectionLost) ? connectionLost : causes[0];
  const text = stale.size ? `${who} This page may be out of date. Reconnecting…` : "";
  if (banner && banner.textContent !== text) banner.textContent = text;
}

/** Starts loading new elements with data-src, and stops loading those that were removed. */
export function syncParts() {
  for (const [element, { source, loader }] of parts) {
    if (element.isConnected && element.dataset.src === source) continue;
    loader.stop();
    parts.delete(element);
  }
  for (const element of document.querySelectorAll("[data-src]")) {
    if (!(element instanceof HTMLElement) || parts.has(element)) continue;
    if (element.querySelector("[data-draft]")) continue; // loading it again would discard the draft
    const source = element.dataset.src ?? "";
    const loader = new Loader(element, source, (reply, first) => {
      const quiet = reply.state !== "ok" && "quiet" in element.dataset;
      element.removeAttribute("aria-busy");
      render(element, quiet ? "" : reply.html, first);
      syncParts();
    });
    parts.set(element, { source, loader });
    element.setAttribute("aria-busy", "true");
    if ("stopped" in element.dataset) toggle(element);
    else loader.start();
  }
}

/** Loads all parts again from their beginning. */
export function restartParts() {
  for (const { loader } of parts.values()) loader.stop();
  parts.clear();
  syncParts();
}

/**
 * Stops or resumes the loading of a part at the user's request.
 * @param {HTMLElement} element
 */
export function toggle(element) {
  const stopped = element.toggleAttribute("data-stopped");
  const loader = parts.get(element)?.loader;
  if (stopped) loader?.stop();
  else loader?.start();
  for (const button of document.querySelectorAll("button")) {
    if (button.dataset.pause !== element.id || button.hasAttribute("data-stopped") === stopped) continue;
    button.toggleAttribute("data-stopped", stopped);
    [button.textContent, button.dataset.resume] = [button.dataset.resume ?? "Resume", button.textContent ?? ""];
  }
}

/**
 * Stops or resumes all parts. A browser allows only six connections per server, so hidden tabs must
 * not hold blocking queries.
 * @param {boolean} running
 */
export function setPartsRunning(running) {
  for (const [element, { loader }] of parts) {
    if (!running) loader.stop();
    else if (!("stopped" in element.dataset)) loader.start();
  }
}
