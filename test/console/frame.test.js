// Tests signing in, navigation and reconnecting, which all pages share.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";

import { newTab, shutDown, startUI } from "./browser.js";
import { send, startServer } from "./clusters.js";
import { Process, environment, newDirectory, run, until } from "./processes.js";

/** @import { AddressInfo } from "node:net" */
/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** @type {Host} */
let host;
/** @type {{ui: Process, url: string, link: string}} */
let started;
/** @type {Tab} */
let tab;

before(async () => {
  host = await startServer();
  await host.holdfast("ctl", "put", "first", "private value");
  started = await startUI(host, "--write");
  tab = await newTab(started.url);
  await tab.page.goto(started.link);
  await tab.loaded();
});
after(shutDown);

test("the link signs in one browser and leaves the address bar", async () => {
  assert.equal(tab.page.url(), `${started.url}overview`);
  assert.equal(await tab.page.evaluate(() => document.cookie), "");
  const second = await newTab(started.url);
  await second.page.goto(started.link);
  await second.shows("This browser is not signed in");
  await second.check();

  // A program on another port of this host receives the cookie, but not the header's secret.
  await second.page.context().addCookies(await tab.page.context().cookies());
  await second.go("keys/key?key=first");
  await second.shows("This browser is not signed in");
  await second.close();
});

test("another origin and another host name get nothing", async (t) => {
  const other = createServer((_, response) => response.end("<!doctype html><title>Other</title>")).listen(0, "127.0.0.1");
  t.after(() => other.close().closeAllConnections());
  await once(other, "listening");
  const page = await tab.page.context().newPage();
  await page.goto(`http://127.0.0.1:${/** @type {AddressInfo} */ (other.address()).port}/`);
  const secret = await tab.page.evaluate(() => localStorage.getItem("holdfast-session") ?? "");
  const seen = await page.evaluate(async ([url, secret]) => {
    const headers = { "Holdfast-Console": "1", "Holdfast-Session": secret };
    const read = await fetch(`${url}keys/key?key=first`, { credentials: "include", headers }).then((r) => r.text(), () => "blocked");
    return [read, localStorage.length];
  }, [started.url, secret]);
  assert.deepEqual(seen, ["blocked", 0]);
  const renamed = await page.goto(started.url.replace("127.0.0.1", "other.example"));
  assert.equal(renamed?.status(), 403);
  await page.close();
  assert.equal((await send(started.url, { headers: { Origin: "http://example.com" } })).status, 403);
});

test("the keyboard, the history and the theme work", async () => {
  await tab.go("keys");
  await tab.page.keyboard.press("j");
  await tab.page.keyboard.press("Enter");
  await tab.shows("private value");
  await tab.page.goBack();
  await tab.page.locator("main [data-shortcut]").waitFor();
  await tab.page.keyboard.press("/");
  assert.equal(await tab.page.evaluate(() => document.activeElement?.tagName), "INPUT");
  await tab.go("overview");
  const background = () => tab.page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await tab.page.getByRole("button", { name: "Switch between light and dark" }).click();
  assert.notEqual(await background(), light);
  await tab.check();
  await tab.go("no/such/page");
  await tab.shows("There is no page at this address");
});

test("every page says that the cluster is read-only, and the remedy names its context", async () => {
  await tab.go("keys/key?key=first");
  await tab.click("Edit");
  await host.holdfast("read-only", "on");
  await tab.click("Save");
  await tab.shows(/rejected\s+etcdserver: the cluster is read-only/);
  const note = tab.page.locator("#cluster-note").filter({ hasText: "This cluster is read-only" });
  await note.waitFor();
  await tab.go("overview");
  const remedy = await tab.main.locator("code", { hasText: "holdfast read-only off" }).innerText();
  assert.match(remedy, / --context [0-9a-f]{16}$/);
  await host.holdfast(...remedy.split(" ").slice(1));
  await note.waitFor({ state: "detached" });
});

test("a page reports an outage and recovers", async () => {
  await tab.go("overview");
  await host.kill();
  const banner = tab.page.locator("#banner");
  await banner.filter({ hasText: "The console's only endpoint is not responding" }).waitFor();
  await tab.page.getByRole("link", { name: "etcd keys" }).click();
  await tab.shows("The console's only endpoint is not responding");
  await host.start();
  await tab.main.getByRole("link", { name: "first" }).waitFor();
  await banner.filter({ hasText: /./ }).waitFor({ state: "detached" });

  await tab.go("overview");
  await started.ui.stop("SIGINT");
  assert.equal(started.ui.child.exitCode, 0);
  await banner.filter({ hasText: "The connection to the console is lost" }).waitFor();
});

test("the browser is started without the secret in its arguments", async () => {
  const browser = join(host.dir, "browser");
  writeFileSync(browser, `#!/bin/sh\necho "$@" > "$HOME/arguments.tmp" && mv "$HOME/arguments.tmp" "$HOME/arguments"\n`, { mode: 0o700 });
  const ui = new Process(["ui"], { ...host.env, BROWSER: browser });
  const [, url, secret] = await ui.expect(/(http:\S+)#link=(\w+)\n/);
  const args = (await until("the browser", async () => readFileSync(join(host.dir, "arguments"), "utf8"))).trim();
  assert.ok(!args.includes(secret), args);
  assert.equal(statSync(fileURLToPath(args)).mode & 0o077, 0);
  const opened = await newTab(url);
  await opened.page.goto(args, { waitUntil: "commit" });
  await opened.page.locator("#identity").filter({ hasText: "Read-only" }).waitFor();
  await until("the file's removal", async () => !existsSync(fileURLToPath(args)));
  await opened.close();
});

test("the demo prints a link to sample data, and leaves nothing behind", async () => {
  const home = newDirectory();
  const demo = new Process(["demo"], { ...environment(home), HOLDFAST_ENDPOINTS: host.clientURL });
  const [link, url] = await demo.expect(/(http:\S+\/)#link=\w+(?=\n)/);
  const sample = await newTab(url);
  await sample.page.goto(link);
  await sample.loaded();
  for (const [page, text] of [["services", "checkout"], ["locks", "service/postgres/leader"], ["certificates", "shop.example.com"], ["access", "monitoring"]]) {
    await sample.go(page);
    await sample.shows(text);
  }
  const [, env] = await demo.expect(/first run: \. (\S+)\n/);
  await until("the first backup", () => run(["backup", "status", "--check"], { ...environment(home), XDG_CONFIG_HOME: join(dirname(env), "config") }));
  assert.match(execFileSync("sh", ["-c", `. ${env} && holdfast consul kv get config/web/timeout && holdfast backup verify backups`], { cwd: dirname(env), encoding: "utf8" }), /^15s/);
  await sample.close();
  await demo.stop("SIGINT");
  assert.equal(demo.child.exitCode, 0, demo.output);
  assert.deepEqual(readdirSync(home), []);
  assert.doesNotMatch(await host.holdfast("ca", "list"), /vpn/);
});
