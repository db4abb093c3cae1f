// Tests that the console has one true answer to "Can X do Y?", "What fills the store?" and "Who holds
// this lock?".

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { Agent } from "node:https";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { hostile, openUI, shutDown } from "./browser.js";
import { pool, send, startAgent, startServer } from "./clusters.js";
import { newDirectory } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** @type {Host} */
let host;
/** @type {Tab} */
let tab;
/** @type {Agent} the connections of the subject shop */
let shop;

before(async () => {
  host = await startServer();
  tab = await openUI(host);
  const dir = join(newDirectory(), "shop");
  await host.holdfast(
    "access", "add", "shop", "--etcd-rw", "session:", "--etcd-rw", "key:", "--etcd-rw", "/shop/",
    "--consul-kv-rw", "config/", "--consul-sessions", "--out", dir,
  );
  const [cert, key, ca] = ["cert.pem", "key.pem", "ca.pem"].map((name) => readFileSync(join(dir, name)));
  shop = new Agent({ ...pool, cert, key, ca });
});
after(shutDown);

/** @type {(path: string, body: object) => ReturnType<typeof send>} sends a request to etcd's API as shop */
const etcd = (path, body) => send(`${host.clientURL}/v3/${path}`, { method: "POST", agent: shop }, JSON.stringify(body));

/** @type {(method: string, path: string, body?: object) => ReturnType<typeof send>} the same for Consul's API */
const consul = (method, path, body) => send(`${host.consulURL}/v1/${path}`, { method, agent: shop }, JSON.stringify(body));

/**
 * Asks "Can X do Y?".
 * @param {Record<string, string>} question
 * @returns {Promise<boolean>}
 */
async function may(question) {
  await tab.go(`access/check?${new URLSearchParams(question)}`);
  return (await tab.main.getByRole("status").getByRole("heading").innerText()).startsWith("Yes");
}

test("Can X do Y? takes an etcd key as it is spelled", async () => {
  for (const key of ["session:1", "key:a", "service:web", "etcd:key:a"]) {
    const { status } = await etcd("kv/put", { key: btoa(key) });
    assert.equal(await may({ name: "shop", verb: "write", resource: key }), status === 200, key);
  }
  await tab.check();
});

test("Can X do Y? drops the leading slash of a Consul key, as `kv get` does", async () => {
  await tab.go("access/check?name=shop");
  const type = tab.main.getByLabel("Type");
  const hasTypes = (await type.count()) > 0;
  if (hasTypes) await type.selectOption("Consul KV entry");
  await tab.main.locator("[name=resource]").fill(`${hasTypes ? "" : "consul-kv:"}/config/web/z`);
  await tab.click("Check");
  assert.match(await tab.text(), /Yes, shop may read the Consul KV entry "config\/web\/z"/);
});

test("Can X do Y? says No without a valid credential", async () => {
  await host.holdfast("access", "add", "gone", "--etcd-rw", "/gone/", "--out", join(newDirectory(), "gone"));
  const { identities } = await host.client("/holdfast/v1/access?name=gone");
  await host.holdfast("credential", "revoke", identities[0].credentials[0].id);
  assert.equal(await may({ name: "gone", verb: "read", resource: "/gone/a" }), false);
  assert.match(await tab.text(), /gone has no valid certificate/);
});

test("Can X do Y? says No to a write in a read-only cluster", async (t) => {
  await host.holdfast("read-only", "on");
  t.after(() => host.holdfast("read-only", "off"));
  assert.equal(await may({ name: "shop", verb: "write", resource: "/shop/a" }), false);
  assert.match(await tab.text(), /the cluster is read-only/);
  assert.equal(await may({ name: "shop", verb: "read", resource: "/shop/a" }), true);
});

test("Can X do Y? says No to a write below a prefix whose quota is used up", async (t) => {
  const stores = [
    { keyspace: "etcd", prefix: "/shop/", put: () => etcd("kv/put", { key: btoa("/shop/full/a") }) },
    { keyspace: "consul-kv", prefix: "config/", put: () => consul("PUT", "kv/config/full/a") },
  ];
  await host.client("/v3/kv/put", { key: btoa("/shop/full/large"), value: btoa("v".repeat(2000)) });
  await host.consul("PUT", "kv/config/full/large", "v".repeat(2000));

  for (const { keyspace, prefix, put } of stores) {
    /** @type {(verb: string, key: string) => Promise<boolean>} */
    const ask = (verb, key) => may({ name: "shop", verb, type: keyspace, resource: prefix + key });
    const quota = ["--keyspace", keyspace, `${prefix}full/`];
    t.after(() => host.holdfast("quota", "remove", ...quota));

    await host.holdfast("quota", "set", ...quota, "1KiB");
    assert.notEqual((await put()).status, 200);
    assert.equal(await ask("write", "full/a"), false);
    assert.match(await tab.text(), /the quota of its prefix is used up/);
    assert.equal(await ask("read", "full/a"), true);
    assert.equal(await ask("write", "other"), true);

    await host.holdfast("quota", "set", ...quota, "4KiB");
    assert.equal(await ask("write", "full/a"), true);
    assert.equal((await put()).status, 200);
  }
});

test("the quota's link leads to the prefix whose history fills the store", async () => {
  /** @type {(key: string, size: number) => Promise<unknown>} */
  const put = (key, size) => host.client("/v3/kv/put", { key: btoa(key), value: btoa("v".repeat(size)) });
  for (let version = 0; version < 10; version++) await put("/busy/key", 10_000);
  await put("/large/key", 20_000);
  await host.consul("PUT", "kv/config/color", "blue");

  await tab.go("");
  await tab.click(/ of 2.0 GiB quota/);
  await tab.shows("/large/");
  const rows = await tab.main.locator("tbody tr").allInnerTexts();
  assert.match(rows[0], /^\/busy\/\s.*\s8\d%/s);
  assert.match(await tab.text(), /etcd keys 1\d\d[.\d]* KiB · 0% of the quota of 2.0 GiB.* Consul KV [.\d]+ (Ki)?B.* Total .*config\//);

  await host.holdfast("quota", "set", "/busy/", "200KiB");
  await tab.go("usage/prefixes");
  assert.match(await tab.text(), /Quotas of prefixes.*\/busy\/ etcd keys .* 200.0 KiB (4|5)\d%/);
  const barColor = () => tab.main.locator("#quotas tr", { hasText: "/busy/" }).locator("progress").evaluate((bar) => getComputedStyle(bar).color);
  const withinQuota = await barColor();
  await host.holdfast("quota", "set", "/busy/", "50KiB");
  await tab.go("usage/prefixes");
  assert.notEqual(await barColor(), withinQuota);
  await tab.check();
});

test("locks, leases and sessions name their holder", async () => {
  const lease = 0xd1;
  await etcd("lease/grant", { ID: lease, TTL: 3600 });
  await etcd("lock/lock", { name: btoa("/shop/lock"), lease });
  const created = await consul("PUT", "session/create", { Name: "cron", Checks: [] });
  const session = JSON.parse(created.text).ID;
  await consul("PUT", `kv/config/leader?acquire=${session}`);

  for (const [page, expected] of Object.entries({
    "locks": /config\/leader Held shop subject.*\/shop\/lock Held shop subject/,
    "locks/queue?name=/shop/lock": /Caller shop subject/,
    "locks/leases": /00000000000000d1 shop subject/,
    "locks/lease?id=d1": /Holder: shop subject/,
    "locks/sessions": /config\/leader shop subject/,
    [`locks/session?id=${session}`]: /Holder: shop subject/,
  })) {
    await tab.go(page);
    assert.match(await tab.text(), expected);
  }
  await tab.check();
});

test("a Consul server names tokens by description, only to a user who may read them", async () => {
  const secret = "11111111-2222-3333-4444-555555555555";
  const agent = await startAgent({ config: { acl: { enabled: true, default_policy: "allow", tokens: { initial_management: secret } } } });
  const token = await agent.consul("PUT", "acl/token", { Description: `billing ${hostile}` }, secret);
  await agent.consul("PUT", "session/create", { Name: "cron", Checks: [] }, token.SecretID);

  agent.env.CONSUL_HTTP_TOKEN = secret;
  const admin = await openUI(agent);
  for (const page of ["locks/sessions", "usage"]) {
    await admin.go(page);
    assert.match(await admin.text(), /billing/);
  }
  await admin.check();
  await admin.go("usage/prefixes");
  assert.doesNotMatch(await admin.text(), /etcd keys/);

  agent.env.CONSUL_HTTP_TOKEN = token.SecretID;
  const user = await openUI(agent);
  await user.go("usage");
  assert.match(await user.text(), new RegExp(token.AccessorID));
  assert.doesNotMatch(await user.text(), /billing/);
});
