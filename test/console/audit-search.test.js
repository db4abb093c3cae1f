// Tests that the audit log records what was returned, and that searches find every matching event.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import * as https from "node:https";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { hostile, openUI, shutDown } from "./browser.js";
import { send, startServer } from "./clusters.js";
import { newDirectory, until } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** @type {Host} */
let host;
/** @type {Tab} */
let tab;

after(shutDown);

before(async () => {
  const config = join(newDirectory(), "holdfast.yaml");
  writeFileSync(config, JSON.stringify({ audit: { prefixes: ["shop/", hostile] } }));
  host = await startServer({ args: ["--config", config] });
  await Promise.all([
    host.holdfast("access", "add", "stranger", "--etcd-rw", "/other/", "--out", "stranger"),
    host.holdfast("access", "add", "web", "--consul-kv-rw", "shop/web/", "--out", "web"),
    host.consul("PUT", "kv/shop/web/color", "blue"),
    host.consul("PUT", "kv/shop/db/password", "secret"),
  ]);
  tab = await openUI(host);
});

/**
 * Calls the Consul API as a subject, on a new connection.
 * @param {string} name
 * @param {string} method
 * @param {string} path relative to /v1/
 * @param {string} [body]
 * @returns {Promise<{status: number, text: string}>}
 */
function callAs(name, method, path, body) {
  const [cert, key, ca] = ["cert", "key", "ca"].map((file) => readFileSync(join(host.dir, name, `${file}.pem`)));
  return send(`${host.consulURL}/v1/${path}`, { method, agent: new https.Agent({ cert, key, ca }) }, body);
}

/**
 * Returns the rows that the console finds, and checks that the command finds as many.
 * @param {{actor?: string, action?: string, outcome?: string, q?: string}} filter
 * @returns {Promise<string[]>}
 */
async function search(filter) {
  const flags = Object.entries(filter).flatMap(([name, value]) => [name === "q" ? "--search" : `--${name}`, value]);
  // The command waits for its own audit event, so all earlier events are written when it returns.
  const lines = (await host.holdfast("audit", "show", ...flags)).split("\n").filter(Boolean);
  await tab.go(`audit?${new URLSearchParams(filter)}`);
  const rows = await tab.main.locator("tbody tr").allInnerTexts();
  assert.equal(rows.length, lines.length);
  return rows;
}

test("a filtered list is a read of only the keys that it returned", async () => {
  for (const name of ["stranger", "web"]) {
    assert.doesNotMatch((await callAs(name, "GET", "kv/shop/?recurse")).text, /password/);
    assert.doesNotMatch((await callAs(name, "GET", "kv/shop/?keys")).text, /password/);
    const tree = await callAs(name, "PUT", "txn", JSON.stringify([{ KV: { Verb: "get-tree", Key: "shop/" } }]));
    assert.doesNotMatch(tree.text, /password/);
  }

  assert.deepEqual(await search({ actor: "stranger", outcome: "done" }), []);
  assert.deepEqual(await search({ actor: "web", q: "shop/db/password" }), []);
  assert.equal((await search({ actor: "web", q: "shop/web/color" })).length, 3);
});

test("the action delete finds every deletion, and no put", async () => {
  const key = btoa("shop/gone");
  await host.client("/v3/lease/grant", { ID: 7, TTL: 600 });
  await host.client("/v3/kv/put", { key, lease: 7 });
  await host.client("/v3/lease/revoke", { ID: 7 });
  await host.client("/v3/kv/put", { key });
  await host.client("/v3/kv/txn", { success: [{ request_delete_range: { key } }] });
  await host.consul("PUT", "kv/shop/gone", "x");
  await host.consul("DELETE", "kv/shop/gone");
  for (const method of ["PUT", "DELETE"]) assert.equal((await callAs("web", method, "kv/shop/gone")).status, 403);

  const rows = await search({ action: "delete ", q: "shop/gone " });
  assert.deepEqual(rows.map((row) => row.split("\t")[2]), ["consul kv delete", "consul kv delete", "txn delete", "lease revoke delete"]);
  assert.match(rows[0], /refused/);
});

test("the page shows the audited prefixes, and the whole key of a denial", async () => {
  const key = `shop/db/${"long/".repeat(20)}end`;
  await callAs("web", "PUT", `kv/${key}`, "x");

  await search({ q: key });
  await tab.shows(hostile);
  assert.ok(await tab.main.getByRole("cell", { name: key }).evaluate((cell) => cell.scrollWidth <= cell.clientWidth));
  await tab.check();
});

test("a subject's events include its renewals and its refused connections", async () => {
  await host.holdfast("access", "add", "former", "--consul-kv-ro", "shop/", "--out", "former");
  await host.holdfast("cert", "renew", "former");
  await host.holdfast("access", "remove", "former");
  await assert.rejects(callAs("former", "GET", "kv/shop/web/color"));
  await until("the refusal's event", () => host.holdfast("audit", "show", "--action", "handshake", "--search", "former"));

  const rows = (await search({ actor: "former " })).join("\n");
  assert.match(rows, /former\tcertificate renew/);
  assert.match(rows, /handshake/);
});
