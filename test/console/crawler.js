// Uses a console over HTTP as a curious user would: it follows every link, and submits every form.

import assert from "node:assert/strict";

import { send } from "./clusters.js";

/** @typedef {{state: string, html: string, title?: string, redirect?: string}} Reply */
/** @typedef {{action: string, fields: URLSearchParams, page: string, title: string}} Form */

/** Permissions depend on these parameters, so each of their values is visited. */
const decisive = ["key", "prefix", "keyspace", "ca", "kind", "node"];

/** @type {Record<string, string>} */
const entities = { "&amp;": "&", "&lt;": "<", "&gt;": ">", "&#34;": '"', "&#39;": "'", "&#43;": "+" };

/** @type {(text: string) => string} */
const decode = (text) => text.replace(/&#?\w+;/g, (entity) => entities[entity] ?? entity);

/** @type {(tag: string, name: string) => string | undefined} */
const attribute = (tag, name) => [...tag.matchAll(/\s([\w-]+)(?:="([^"]*)")?/g)].filter((m) => m[1] === name).map((m) => decode(m[2] ?? ""))[0];

/**
 * @param {string} form the content of a form
 * @returns {URLSearchParams} what a user submits who fills in only the required texts
 */
function fieldsOf(form) {
  const fields = new URLSearchParams();
  for (const [tag] of form.matchAll(/<input[^>]*>/g)) {
    const unchecked = /type="(checkbox|radio)"/.test(tag) && attribute(tag, "checked") === undefined;
    const filler = attribute(tag, "required") === undefined ? "" : "1";
    if (!unchecked) fields.append(attribute(tag, "name") ?? "", attribute(tag, "value") || filler);
  }
  for (const [, tag] of form.matchAll(/(<textarea[^>]*>)/g)) fields.append(attribute(tag, "name") ?? "", "1234");
  for (const [, tag, content] of form.matchAll(/(<select[^>]*>)([^]*?)<\/select>/g)) {
    const options = [...content.matchAll(/(<option[^>]*>)([^<]*)/g)];
    const chosen = options.find((o) => attribute(o[1], "selected") !== undefined) ?? options[0];
    fields.append(attribute(tag, "name") ?? "", attribute(chosen[1], "value") ?? chosen[2]);
  }
  return fields;
}

/** One user of a console. */
export class Crawler {
  /**
   * @param {string} base the URL of the console's root
   * @param {Record<string, string>} credentials request headers
   */
  constructor(base, credentials) {
    this.base = base;
    this.headers = { ...credentials, "Holdfast-Console": "1", Origin: new URL(base).origin };
    /** @type {Set<string>} the paths of the visited addresses */
    this.paths = new Set();
    /** @type {Form[]} the forms that would change something */
    this.forms = [];
    /** @type {string[]} what was offered, and then refused or broken */
    this.refused = [];
  }

  /**
   * Signs in to `holdfast ui`.
   * @param {{url: string, link: string}} ui
   * @returns {Promise<Crawler>}
   */
  static async signIn({ url, link }) {
    const headers = { Origin: new URL(url).origin, "Content-Type": "application/x-www-form-urlencoded" };
    const session = await send(`${url}session`, { method: "POST", headers }, new URL(link).hash.slice(1));
    assert.equal(session.status, 200);
    return new Crawler(url, { Cookie: session.headers["set-cookie"]?.[0].split(";")[0] ?? "", "Holdfast-Session": session.text });
  }

  /**
   * @param {string} url
   * @param {string} from the page that has offered it
   * @param {URLSearchParams} [fields] makes it a POST request
   * @returns {Promise<Reply>}
   */
  async request(url, from, fields) {
    const method = fields ? "POST" : "GET";
    const headers = { ...this.headers, "Content-Type": "application/x-www-form-urlencoded" };
    /** @type {Reply} */
    const reply = JSON.parse((await send(this.base + url, { method, headers }, fields?.toString())).text);
    // A folder that is partly readable lists its readable parts instead of its keys.
    const deadEnd = reply.html.includes('class="state" data-state="denied"') && !reply.html.includes("keys-grants");
    if (reply.state === "denied" || reply.state === "failed" || deadEnd) this.refused.push(`${method} ${url}, offered by ${from}`);
    return reply;
  }

  /** @returns {Promise<string[]>} the paths in the navigation */
  async navigation() {
    const shell = (await send(this.base, {})).text;
    const { html } = await this.request("identity", "the shell");
    const paths = [...shell.matchAll(/<li><a href="([^"]*)"/g)].map((m) => m[1]);
    return paths.filter((path) => !html.includes(`data-into="offer-${path}" data-mode="replace"></template>`));
  }

  /**
   * Visits the pages that can be reached from the navigation, and collects their forms. Of similar
   * links, such as those to audit events, it follows only the first.
   * @param {RegExp} always matches the text of the links that it follows anyway
   * @returns {Promise<void>}
   */
  async crawl(always) {
    const queue = (await this.navigation()).map((url) => ({ url, from: "the navigation" }));
    const seen = new Set(queue.map(({ url }) => url));

    /** @type {(url: string, from: string, anyway?: boolean) => void} */
    const offer = (url, from, anyway) => {
      const { pathname, searchParams } = new URL(url, this.base);
      const shape = [pathname, ...[...searchParams].map(([name, value]) => (decisive.includes(name) ? `${name}=${value}` : name))].join(" ");
      if (seen.has(url) || (seen.has(shape) && !anyway)) return;
      seen.add(url).add(shape);
      queue.push({ url, from });
    };

    for (const { url, from } of queue) {
      const { html, redirect, title = "" } = await this.request(url, from);
      this.paths.add(url.split("?")[0]);
      if (redirect) offer(redirect, url);
      for (const [, tag, text] of html.matchAll(/(<\w+ [^>]*>)([^<]*)/g)) {
        const to = ["href", "data-src", "data-load", "data-download"].map((name) => attribute(tag, name)).find(Boolean);
        if (to && !/^(\w+:|#)/.test(to)) offer(to, url, always.test(text));
      }
      for (const [, tag, content] of html.matchAll(/(<form[^>]*>)([^]*?)<\/form>/g)) {
        const [action, fields] = [attribute(tag, "action") ?? url, fieldsOf(content)];
        if (attribute(tag, "method") !== "post") {
          const query = new URLSearchParams([...fields].filter(([, value]) => value));
          if (query.size) offer(`${action}${action.includes("?") ? "&" : "?"}${query}`, url);
        } else if (/<button(?![^>]*type="button")/.test(content)) {
          this.forms.push({ action, fields, page: url, title });
        }
      }
    }
  }
}
