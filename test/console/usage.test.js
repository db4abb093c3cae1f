// Tests the Usage pages in all three server modes.

import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";

import { hostile, openUI, shutDown } from "./browser.js";
import { startAgent, startEtcd, startServer, startThree } from "./clusters.js";
import { newDirectory, until } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

after(shutDown);

/** @type {(host: Host, key: string, size: number) => Promise<unknown>} */
const put = (host, key, size) => host.client("/v3/kv/put", { key: btoa(key), value: btoa("v".repeat(size)) });

/** @type {(tab: Tab) => Promise<string[]>} */
const names = (tab) => tab.main.locator("tbody th").allInnerTexts();

/**
 * Opens the callers, and repeats a request until the chart shows its rate.
 * @param {Tab} tab
 * @param {() => Promise<unknown>} request
 * @returns {Promise<void>}
 */
async function chartShows(tab, request) {
  await tab.go("usage");
  await tab.shows("Requests per second");
  await tab.click("Written");
  await tab.shows("Bytes written per second");
  await until("a line in the chart", async () => (await request(), (await tab.main.locator(".ov-line").count()) > 0));
  assert.equal(await tab.main.locator("[aria-sort]").innerText(), "Written");
  await tab.check();
}

describe("holdfast server", () => {
  /** @type {Host} */
  let host;
  /** @type {Tab} */
  let tab;
  before(async () => {
    host = await startServer();
    tab = await openUI(host);
    for (const key of ["/shop/cart/1", "/shop/cart/1", "/shop/order"]) await put(host, key, 4096);
    await put(host, `/${hostile}/key`, 1);
    await host.consul("PUT", "kv/config/color", "blue");
  });

  test("the chart and the table follow a column", () => chartShows(tab, () => put(host, "/load", 1)));

  test("prefixes open like folders, in both keyspaces", async () => {
    await tab.go("usage/prefixes?prefix=/");
    assert.equal((await names(tab))[0], "/shop/");
    await tab.click(`/${hostile.split("/")[0]}/`);
    await tab.check();
    await tab.go(`usage/prefixes?prefix=${encodeURIComponent(`/${hostile}/`)}`);
    assert.deepEqual(await names(tab), [`/${hostile}/key`]);
    await tab.check();
    await tab.click("/");
    await tab.click("/shop/");
    assert.deepEqual(await names(tab), ["/shop/cart/", "/shop/order"]);
    await tab.shows(/KiB in 2 keys, and 4\.\d KiB of history/);
    await tab.main.getByLabel("Keyspace").selectOption("consul-kv");
    await tab.main.getByLabel("Prefix", { exact: true }).fill("");
    await tab.click("Measure");
    await tab.shows("config/");
  });

  test("an application sees only its own prefix, and no callers", async () => {
    const dir = join(newDirectory(), "shop");
    await host.holdfast("access", "add", "shop", "--etcd-ro", "/shop/", "--out", dir);
    /** @type {(pattern: RegExp) => string} */
    const file = (pattern) => join(dir, readdirSync(dir).find((name) => pattern.test(name)) ?? "");
    const limited = await openUI(host, "--client-cert", file(/^(?!ca)(?!.*key).*\.(crt|pem)$/), "--client-key", file(/key/));
    await limited.go("usage");
    await limited.shows("You do not have permission");
    await limited.go("usage/prefixes");
    await limited.shows("You may not read all keys");
    await limited.check();
    await limited.main.getByLabel("Prefix", { exact: true }).fill("/shop/");
    await limited.click("Measure");
    await limited.shows("/shop/cart/");
    await limited.close();
  });
});

test("a missing member is named", async () => {
  const [first, , third] = await startThree();
  await third.kill();
  const tab = await openUI(first);
  await tab.go("usage");
  await tab.shows("The counters of m3 are missing");
  await tab.shows("on m2 since");
  await tab.check();
});

test("holdfast etcd, with a hostile user name", async () => {
  const host = await startEtcd();
  const tab = await openUI(host);
  await chartShows(tab, () => put(host, "/load", 100));
  await tab.go("usage/prefixes?keyspace=consul-kv");
  await tab.shows("has no keyspace");

  /** @type {(...args: string[]) => Promise<string>} */
  const ctl = (...args) => host.holdfast("ctl", ...host.flags, ...args);
  const user = hostile.replaceAll(":", "");
  for (const name of ["root", user]) {
    await ctl("user", "add", `${name}:secret`);
    await ctl("user", "grant-role", name, "root");
  }
  await ctl("auth", "enable");
  await ctl("--user", `${user}:secret`, "put", "/key", "value");
  const root = await openUI(host, "--user", "root:secret");
  await root.go("usage");
  await root.shows("onerror=alert(1)");
  await root.check();
});

test("a Consul server", async () => {
  const host = await startAgent();
  const tab = await openUI(host);
  await chartShows(tab, () => host.consul("PUT", "kv/config/color", "blue"));
  await tab.click("By prefix");
  await tab.shows("config/");
});
