// Puts HTML from the server into the page. A refresh changes only the nodes that differ, so that it
// keeps the focus, the selection, scroll positions and what the user has typed.

import { localizeTimes } from "./time.js";

/** @type {{createHTML: (html: string) => string}} */
const passThrough = { createHTML: (html) => html };

// This is the only place where text becomes markup. The server has escaped all user data.
/** @type {typeof passThrough} */
const policy = /** @type {any} */ (window).trustedTypes?.createPolicy("console", passThrough) ?? passThrough;

/**
 * @param {Element} target
 * @param {string} html
 * @param {boolean} fresh discards the state of the current content
 */
export function render(target, html, fresh) {
  const parsed = document.createElement("template");
  parsed.innerHTML = policy.createHTML(html);
  const extras = [...parsed.content.querySelectorAll("template")].filter((t) => t.dataset.into);
  for (const extra of extras) extra.remove();
  localizeTimes(parsed.content);
  if (fresh) target.replaceChildren(parsed.content);
  else morphChildren(target, parsed.content);
  extras.forEach(deliver);
  markScrollable(target);
}

/** @param {HTMLTemplateElement} extra content for another element */
function deliver(extra) {
  const { into = "", mode } = extra.dataset;
  const target = document.getElementById(into);
  if (!target) return;
  localizeTimes(extra.content);
  if (mode === "append") target.append(extra.content);
  else if (mode === "prepend") target.prepend(extra.content);
  else morphChildren(target, extra.content);
  while (target.childElementCount > Number(target.dataset.limit ?? Infinity)) {
    (mode === "prepend" ? target.lastElementChild : target.firstElementChild)?.remove();
  }
}

/** @param {Element} root in which keyboard users must be able to scroll wide tables */
function markScrollable(root) {
  for (const box of root.querySelectorAll(".scroll")) {
    if (box.scrollWidth > box.clientWidth) box.setAttribute("tabindex", "0");
  }
}

/**
 * @param {Node} node
 * @returns {string} equal for nodes that can be morphed into each other
 */
function identity(node) {
  return node instanceof Element ? `${node.nodeName}#${node.getAttribute("id") ?? ""}` : node.nodeName;
}

/**
 * @param {Element} current
 * @param {ParentNode} wanted
 */
function morphChildren(current, wanted) {
  const named = new Map([...current.children].filter((e) => e.hasAttribute("id")).map((e) => [identity(e), e]));
  const needed = new Set([...wanted.children].map(identity));
  for (const [key, element] of named) if (!needed.has(key)) element.remove();
  let at = current.firstChild;
  for (const next of [...wanted.childNodes]) {
    const key = identity(next);
    const match = named.get(key) ?? (at && identity(at) === key ? at : null);
    named.delete(key);
    if (!match) {
      current.insertBefore(next, at);
      continue;
    }
    // Skip unnamed nodes instead of moving a named element, which would lose the focus.
    while (at && at !== match && !named.has(identity(at))) at = removeAndAdvance(at);
    if (match === at) at = at.nextSibling;
    else current.insertBefore(match, at);
    morph(match, next);
  }
  while (at) at = removeAndAdvance(at);
}

/**
 * @param {ChildNode} node
 * @returns {ChildNode | null} the following node
 */
function removeAndAdvance(node) {
  const following = node.nextSibling;
  node.remove();
  return following;
}

// The user or the script controls these attributes.
const ownAttributes = new Set(["open", "aria-busy", "data-stopped", "tabindex"]);

/**
 * @param {Node} current
 * @param {Node} wanted
 */
function morph(current, wanted) {
  if (!(current instanceof Element && wanted instanceof Element)) {
    if (current.nodeValue !== wanted.nodeValue) current.nodeValue = wanted.nodeValue;
    return;
  }
  const sameSource = wanted.hasAttribute("data-src") && wanted.getAttribute("data-src") === current.getAttribute("data-src");
  if (current.hasAttribute("data-loaded") || current.hasAttribute("data-pause") && current.hasAttribute("data-stopped")) return;
  for (const { name } of [...current.attributes]) {
    if (!wanted.hasAttribute(name) && !ownAttributes.has(name)) current.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (name !== "open" && current.getAttribute(name) !== value) current.setAttribute(name, value);
  }
  if (!sameSource && !wanted.hasAttribute("data-keep")) morphChildren(current, wanted);
}
