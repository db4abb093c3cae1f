// Drives the console in headless Chromium, and checks what must hold on every page.

import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";

import { Process, cleanUp } from "./processes.js";

/** @import axe from "axe-core" */
/** @import { Browser, BrowserContextOptions, Page } from "playwright-core" */
/** @import { Host } from "./clusters.js" */

/** Tries to leave every context of HTML, a URL and a shell. It must appear on pages as text. */
export const hostile = `"'><img src=x onerror=alert(1) class=injected></textarea>{{.}}$(id)&amp;%2F?#`;

// An import would also scan Playwright's bundle for exports, which takes almost a second.
const require = createRequire(import.meta.url);
const { chromium } = require("playwright-core");

// Only pages run axe-core, so Node.js need not compile it.
const axeSource = readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");

/** Disables the rules whose violations are never serious, and which Tab.check would ignore. */
const axeSettings = `axe.configure({
  rules: axe.getRules().map(({ ruleId }) => ({ id: ruleId, enabled: false }))
    .filter(({ id }) => ["minor", "moderate"].includes(axe.utils.getRule(id).impact)),
})`;

/** The headless shell draws no browser window, and therefore needs half of the CPU time. */
const browsers = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"];

/** @type {Promise<Browser> | undefined} */
let browser;

/** @returns {Promise<Browser>} */
function launch() {
  const directories = (process.env.PATH ?? "").split(delimiter);
  const executablePath = browsers.flatMap((name) => directories.map((d) => join(d, name))).find(existsSync);
  assert.ok(executablePath, "chromium is not in PATH; install it with `apt-get install chromium-headless-shell`");
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP *.example 127.0.0.1"] });
}

/**
 * Closes the browser and stops all processes.
 * @returns {Promise<void>}
 */
export async function shutDown() {
  await (await browser)?.close();
  await cleanUp();
}

/** A browser tab with its own cookies and storage. */
export class Tab {
  /**
   * @param {Page} page
   * @param {string} base the URL of the console's root
   */
  constructor(page, base) {
    this.page = page;
    this.base = base;
    this.main = page.locator("main");
    /** @type {string[]} script errors, policy violations and requests to other origins */
    this.faults = [];
    page.setDefaultTimeout(60_000);
    page.on("pageerror", (error) => this.faults.push(String(error.stack)));
    page.on("dialog", (dialog) => this.faults.push(`dialog: ${dialog.message()}`));
    page.on("console", (message) => {
      if (/Content Security Policy|Trusted/.test(message.text())) this.faults.push(message.text());
    });
    page.on("request", (request) => {
      if (request.url().startsWith("http") && !request.url().startsWith(new URL(base).origin)) this.faults.push(`request to ${request.url()}`);
    });
  }

  /**
   * Opens a page by its URL, and waits until it has loaded.
   * @param {string} path relative to the console's root
   * @returns {Promise<void>}
   */
  async go(path) {
    await this.page.goto(this.base + path);
    await this.loaded();
  }

  /**
   * Waits until the page and its parts show their first content.
   * @returns {Promise<void>}
   */
  async loaded() {
    await this.page.waitForFunction(() => !document.querySelector("main[aria-busy], main [aria-busy], main .loading"));
  }

  /**
   * Clicks a link or a button of the page, and waits for the result.
   * @param {string | RegExp} name
   * @returns {Promise<void>}
   */
  async click(name) {
    const options = { name, exact: true };
    await this.main.getByRole("link", options).or(this.main.getByRole("button", options)).first().click();
    await this.loaded();
  }

  /**
   * Like click, but also waits for a notice, which may disappear before the next page has loaded.
   * @param {string} name
   * @param {string} notice
   * @returns {Promise<void>}
   */
  async act(name, notice) {
    await Promise.all([this.page.getByText(notice).waitFor(), this.click(name)]);
  }

  /**
   * Answers the dialog that an action must open.
   * @param {"accept" | "dismiss"} answer
   * @param {() => Promise<unknown>} action
   * @returns {Promise<string>} the question
   */
  async answer(answer, action) {
    await Promise.all([this.page.waitForEvent("dialog").then((dialog) => dialog[answer]()), action()]);
    return this.faults.pop() ?? "";
  }

  /**
   * Clicks a button, and returns the file that it downloads.
   * @param {string} name
   * @returns {Promise<Buffer>}
   */
  async download(name) {
    const [file] = await Promise.all([this.page.waitForEvent("download"), this.click(name)]);
    return readFileSync(await file.path());
  }

  /**
   * Follows the first link that matches a selector, if there is one.
   * @param {string} selector
   * @returns {Promise<boolean>}
   */
  async follow(selector) {
    const link = this.main.locator(selector).first();
    if ((await link.count()) === 0) return false;
    await link.click();
    await this.loaded();
    return true;
  }

  /** @returns {Promise<string>} the text of the page, with runs of white space as one space */
  async text() {
    return (await this.main.innerText()).replace(/\s+/g, " ");
  }

  /**
   * Waits until the page shows a text.
   * @param {string | RegExp} text
   * @returns {Promise<void>}
   */
  async shows(text) {
    await this.main.filter({ hasText: text }).waitFor().catch(async () => assert.fail(`the page does not show ${text}:\n${await this.text()}`));
  }

  /**
   * Enters an ACL token in the console of an agent.
   * @param {string} token
   * @returns {Promise<void>}
   */
  async logIn(token) {
    await this.page.getByRole("button", { name: "Log in" }).click();
    await this.page.getByLabel("Secret ID").fill(token);
    await this.page.keyboard.press("Enter");
    await this.page.getByRole("button", { name: "Log out" }).waitFor();
    await this.loaded();
  }

  /**
   * Asserts that user data stayed text, that no script failed, that the page fits a narrow window
   * and that axe-core finds no serious violation.
   * @returns {Promise<void>}
   */
  async check() {
    await this.loaded();
    assert.equal(await this.page.locator(".injected, main img, main script, [data-state=failed]").count(), 0, await this.text());
    if (!(await this.page.evaluate("'axe' in window"))) await this.page.evaluate(`${axeSource}\n;${axeSettings}`);
    /** @type {axe.AxeResults} */
    const { violations } = await this.page.evaluate("axe.run({resultTypes: ['violations'], preload: false})");
    const serious = violations.filter((v) => v.impact === "serious" || v.impact === "critical");
    assert.deepEqual(serious.map((v) => `${v.id}: ${v.nodes[0].html} ${v.nodes[0].failureSummary}`), [], this.page.url());
    const size = this.page.viewportSize() ?? { width: 1280, height: 800 };
    await this.page.setViewportSize({ width: 400, height: 800 });
    const width = await this.page.evaluate(() => document.documentElement.scrollWidth);
    await this.page.setViewportSize(size);
    assert.ok(width <= 400, `${this.page.url()} needs ${width} pixels in a window of 400`);
    assert.deepEqual(this.faults, []);
  }

  /** @returns {Promise<void>} */
  close() {
    return this.page.context().close();
  }
}

/**
 * Opens a tab in a new browser profile, without loading a page.
 * @param {string} base
 * @param {BrowserContextOptions} options
 * @returns {Promise<Tab>}
 */
export async function newTab(base, options = {}) {
  browser ??= launch();
  const context = await (await browser).newContext({ viewport: { width: 1280, height: 800 }, timezoneId: "Europe/Berlin", ...options });
  return new Tab(await context.newPage(), base);
}

/**
 * Starts `holdfast ui` on a host.
 * @param {Host} host
 * @param {...string} args
 * @returns {Promise<{ui: Process, url: string, link: string}>}
 */
export async function startUI(host, ...args) {
  const ui = new Process(["ui", "-o", "json", ...host.flags, ...args], host.env);
  return { ui, ...JSON.parse((await ui.expect(/^\{$[^]*^\}$/m))[0]) };
}

/**
 * Starts `holdfast ui` on a host, and signs in with its link.
 * @param {Host} host
 * @param {...string} args such as --write
 * @returns {Promise<Tab>}
 */
export async function openUI(host, ...args) {
  const { url, link } = await startUI(host, ...args);
  const tab = await newTab(url);
  await tab.page.goto(link);
  await tab.loaded();
  return tab;
}

/**
 * Opens the console of a Consul agent.
 * @param {Host} agent
 * @returns {Promise<Tab>}
 */
export async function openAgent(agent) {
  const tab = await newTab(`${agent.consulURL}/ui/`);
  await tab.go("");
  return tab;
}
