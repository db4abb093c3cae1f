// Tests finding and restoring deleted keys.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { dirname } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";

import { hostile, openUI, shutDown } from "./browser.js";
import { startServer } from "./clusters.js";
import { binary } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** @type {Host} */
let host;
/** @type {Tab} */
let tab;

/** @type {(text: string) => string} */
const base64 = (text) => Buffer.from(text).toString("base64");
/** @type {(text: string | undefined) => string | undefined} */
const decoded = (text) => text && Buffer.from(text, "base64").toString();
const names = () => tab.main.locator("tbody th").allInnerTexts();

/**
 * Direct access to a store, by the path of its pages.
 * @type {Record<string, Record<"get" | "remove" | "putLeased", (key: string) => Promise<unknown>> & {put: (key: string, value: string) => Promise<unknown>}>}
 */
const stores = {
  keys: {
    put: (key, value) => host.client("/v3/kv/put", { key: base64(key), value: base64(value) }),
    get: async (key) => decoded((await host.client("/v3/kv/range", { key: base64(key) })).kvs?.[0].value),
    remove: (key) => host.client("/v3/kv/deleterange", { key: base64(key) }),
    async putLeased(key) {
      const { ID } = await host.client("/v3/lease/grant", { TTL: 3600 });
      await host.client("/v3/kv/put", { key: base64(key), value: base64("holder"), lease: ID });
    },
  },
  kv: {
    put: (key, value) => host.consul("PUT", `kv/${encodeURIComponent(key)}?flags=7`, value),
    get: async (key) => decoded((await host.consul("GET", `kv/${encodeURIComponent(key)}`))?.[0].Value),
    remove: (key) => host.consul("DELETE", `kv/${encodeURIComponent(key)}`),
    async putLeased(key) {
      await host.consul("PUT", "catalog/register", { Node: "n", Address: "10.0.0.1" });
      const { ID } = await host.consul("PUT", "session/create", { Node: "n", NodeChecks: [] });
      await host.consul("PUT", `kv/${key}?acquire=${ID}`, "holder");
    },
  },
};

before(async () => {
  host = await startServer();
  tab = await openUI(host, "--write");
});
after(shutDown);

for (const [path, store] of Object.entries(stores)) {
  test(`${path}: a deleted key's page restores its last value, which stays masked`, async () => {
    await store.put("own/password", "hunter1");
    await store.put("own/password", "hunter2");
    await store.remove("own/password");

    await tab.go(`${path}/key?key=own/password`);
    assert.match(await tab.text(), /Deleted at (revision|index) \d+/);
    assert.doesNotMatch(await tab.page.content(), /hunter/);
    await tab.click("Reveal");
    assert.equal(String(await tab.download("Download")), "hunter2");

    await tab.click("Restore its last value…");
    assert.doesNotMatch(await tab.page.content(), /hunter/);
    await tab.act("Restore the key", "Restored own/password");
    assert.equal(await store.get("own/password"), "hunter2");
    if (path === "kv") assert.equal((await host.consul("GET", "kv/own/password"))[0].Flags, 7);
  });

  test(`${path}: a folder lists its deleted keys, newest first`, async () => {
    await store.put("shop/sub/stays", "1"); // Browse descends into the only subfolder.
    await store.putLeased("shop/lock");
    await store.remove("shop/lock");
    for (const key of ["shop/a", "shop/token", "shop2", `shop/sub/${hostile}`]) {
      await store.put(key, key === "shop/token" ? "hunter" : hostile);
      await store.remove(key);
    }

    await tab.go(`${path}?prefix=shop/`);
    assert.match(await tab.text(), /Recently deleted/);
    await tab.click("Recently deleted");
    assert.deepEqual(await names(), [`sub/${hostile}`, "token", "a", "lock"]);
    assert.doesNotMatch(await tab.page.content(), /hunter/);
    assert.equal(await tab.main.getByRole("link", { name: "Restore…" }).count(), 3);
    if (path === "keys") await tab.check();

    await tab.click("Restore…");
    if (path === "kv") await tab.check();
    const line = `${await tab.main.locator(".equivalent code").textContent()} --yes`;
    await promisify(execFile)("bash", ["-c", line], { env: { ...host.env, PATH: `${dirname(binary)}:${host.env.PATH}` } });
    assert.equal(await store.get(`shop/sub/${hostile}`), hostile);
    await tab.act("Restore the key", "has its last value again");

    await tab.go(`${path}/key?key=shop/lock`);
    assert.match(await tab.text(), /would never expire/);
    assert.doesNotMatch(await tab.text(), /Restore/);
    if (path === "kv") return;
    await tab.click("Show earlier versions");
    await tab.click("Restore…");
    assert.match(await tab.text(), /would never expire/);
  });

  test(`${path}: a key that another client has created again is a conflict`, async () => {
    await store.put("again", "first");
    await store.remove("again");
    await tab.go(`${path}/undelete?key=again`);
    assert.match(await tab.text(), /first/);

    await store.put("again", "second");
    await store.remove("again");
    await tab.click("Restore the key");
    await tab.shows(/Not restored[^]*second/);
    assert.equal(await store.get("again"), undefined);

    await store.put("again", "third");
    await tab.click("Restore the key");
    await tab.shows(/Not restored[^]*This key exists/);
    assert.equal(await store.get("again"), "third");
  });
}

test("a compaction before the restore is reported", async () => {
  await stores.keys.put("compacted", "1");
  const { header } = await host.client("/v3/kv/deleterange", { key: base64("compacted") });
  await tab.go("keys/undelete?key=compacted");
  assert.match(await tab.text(), /was deleted at revision/);

  await host.client("/v3/kv/compaction", { revision: header.revision });
  await tab.click("Restore the key");
  await tab.shows("has been compacted");
  await tab.go("keys/key?key=compacted");
  assert.match(await tab.text(), /does not exist.*from a backup/);
});

test("going back to Live changes shows the same changes", async () => {
  await tab.go("keys/live?prefix=live/");
  await tab.shows("Following changes");
  await stores.keys.put("live/a", "1");
  await tab.click("live/a");

  await tab.page.goBack();
  await tab.shows(/earlier\s*created\s*live\/a/);
});

test("a filtered folder cannot be deleted as a whole", async () => {
  await stores.keys.put("filtered/a", "1");
  await tab.go("keys?prefix=filtered/&q=a");
  assert.doesNotMatch(await tab.text(), /Delete folder/);
});

test("a subject with one Consul prefix is offered the deleted keys of the folder that opens first", async () => {
  await host.holdfast("access", "add", "team", "--consul-kv-rw", "team/", "--out", "team");
  for (const key of ["team/kept", "team/gone"]) await stores.kv.put(key, "1");
  await stores.kv.remove("team/gone");

  const flags = ["--endpoints", host.clientURL, "--cacert", "team/ca.pem", "--client-cert", "team/cert.pem", "--client-key", "team/key.pem"];
  const team = await openUI(host, ...flags);
  await team.go("kv");
  await team.click("Recently deleted");
  await team.shows("gone");
});
