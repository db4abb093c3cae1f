// Tests the pages of etcd's keys and Consul's KV store.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { connect, createServer } from "node:net";
import { dirname, join } from "node:path";
import { pipeline } from "node:stream";
import { after, before, test } from "node:test";
import { promisify } from "node:util";

import { hostile, newTab, openAgent, openUI, shutDown, startUI } from "./browser.js";
import { startAgent, startEtcd, startServer } from "./clusters.js";
import { binary, newDirectory, until } from "./processes.js";

/** @import { AddressInfo } from "node:net" */
/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** @type {Host} */
let host;
/** @type {Tab} */
let tab;

/** @type {(data: string | Buffer) => string} */
const base64 = (data) => Buffer.from(data).toString("base64");
const escaped = encodeURIComponent;

/**
 * Direct access to a store, by the path of its pages.
 * @type {Record<string, {put: (key: string, value: string | Buffer) => Promise<unknown>, get: (key: string) => Promise<Buffer | undefined>, remove: (key: string) => Promise<unknown>}>}
 */
const stores = {
  keys: {
    put: (key, value) => host.client("/v3/kv/put", { key: base64(key), value: base64(value) }),
    get: async (key) => decoded((await host.client("/v3/kv/range", { key: base64(key) })).kvs?.[0].value),
    remove: (key) => host.client("/v3/kv/deleterange", { key: base64(key) }),
  },
  kv: {
    put: (key, value) => host.consul("PUT", `kv/${escaped(key)}`, value),
    get: async (key) => decoded((await host.consul("GET", `kv/${escaped(key)}`))?.[0].Value),
    remove: (key) => host.consul("DELETE", `kv/${escaped(key)}`),
  },
};

/** @type {(text: string | undefined) => Buffer | undefined} */
const decoded = (text) => (text === undefined ? undefined : Buffer.from(text, "base64"));

/** @type {(of?: Tab) => Promise<string[]>} */
const names = async (of = tab) => (await of.main.locator("tbody th").allInnerTexts()).map((name) => name.trim());
const valueField = () => tab.main.getByRole("textbox", { name: "Value" });

/** @returns {Promise<string>} the output of the command that the page shows */
async function runCommand() {
  const line = (await tab.main.locator(".equivalent code").textContent()) ?? "";
  const [cert, key, ca] = host.credentials();
  const consul = { CONSUL_HTTP_ADDR: host.consulURL, CONSUL_CACERT: ca, CONSUL_CLIENT_CERT: cert, CONSUL_CLIENT_KEY: key };
  const env = { ...host.env, ...consul, PATH: `${dirname(binary)}:${host.env.PATH}` };
  return (await promisify(execFile)("bash", ["-c", line], { env })).stdout;
}

/** @returns {Promise<void>} fails if the page or its address contains the secret */
async function assertMasked() {
  assert.doesNotMatch(await tab.page.content(), /hunter/);
  assert.doesNotMatch(tab.page.url(), /reveal/);
}

before(async () => {
  host = await startServer();
  tab = await openUI(host, "--write");
});
after(shutDown);

for (const [path, store] of Object.entries(stores)) {
  // Both stores share their templates, so the slow checks of a page run only once.
  const check = () => (path === "keys" ? tab.check() : undefined);

  test(`${path}: browse, page, search and measure`, async () => {
    await tab.go(path);
    await tab.shows("No keys");
    await Promise.all(Array.from({ length: 120 }, (_, i) => store.put(`top/app/flat/${1000 + i}`, "x")));
    await store.put("top/app/only/one/child", "y".repeat(50_000));
    await store.put(`top/app/${hostile.replaceAll("/", "")}`, hostile);
    await tab.go(path);
    assert.equal(await tab.main.locator("h1").innerText(), "top/app/");
    assert.deepEqual(await names(), [hostile.replaceAll("/", ""), "flat/", "only/one/"]);
    if (path === "keys") await tab.shows("120 keys");
    assert.match(await runCommand(), /top\/app\/flat\//);
    await tab.check();

    await tab.click("flat/");
    assert.equal((await names()).length, 100);
    await tab.click("Next page");
    assert.deepEqual([(await names())[0], (await names()).length], ["1100", 20]);
    await tab.main.getByRole("searchbox").fill("105");
    await until("the filter", async () => (await names()).length === 10);

    await tab.go(`${path}/search?q=FLAT`);
    await tab.shows("More matches follow");
    await tab.click("Next page");
    await tab.shows("20 matches");
    await tab.main.getByRole("searchbox").fill(hostile);
    await tab.shows("No matches");
    await tab.main.getByLabel("Also search values").check();
    await tab.shows("1 match");
    await tab.shows(hostile);
    assert.match(await runCommand(), /onerror/);
    await check();

    await tab.click("Space used");
    assert.match(tab.page.url(), /usage\/prefixes\?keyspace=/);
    await tab.shows("top/");

    await tab.go(`${path}/key?key=top/app/only/one/child`);
    await tab.click("Show more");
    await tab.shows("y".repeat(40_000));
  });

  test(`${path}: follow changes, and mask secrets everywhere`, async () => {
    await store.put(`live/${hostile}`, "old");
    await tab.go(`${path}/live?prefix=live/`);
    await store.put("live/db", "password: hunter1\n");
    await tab.shows(/created\s*live\/db\s*masked/);
    await store.put("live/db", "password: hunter2\n");
    await store.remove(`live/${hostile}`);
    await tab.shows(/changed\s*live\/db/);
    await tab.main.locator("tr", { hasText: "deleted" }).filter({ hasText: hostile }).waitFor();
    await assertMasked();
    await check();

    for (const page of [`${path}?prefix=live/`, `${path}/search?prefix=live/&q=password&values=1`, `${path}/delete?key=live/db`, `${path}/key?key=live/db&reveal=1`]) {
      await tab.go(page);
      await tab.shows(/masked|looks like a secret/);
      assert.doesNotMatch(await tab.page.content(), /hunter/);
    }
    await tab.click("History");
    await assertMasked();
    if (path === "keys") {
      await tab.click("Reveal");
      await tab.shows(/hunter1[^]*hunter2/);
    } else {
      await tab.shows("does not serve previous values");
    }
    await tab.click("Value");
    await tab.click("Reveal");
    await tab.click("JSON");
    await tab.shows('"password": "hunter2"');
    await tab.click("Mask");
    await assertMasked();
    await tab.click("Edit");
    await assertMasked();
    await tab.click("Reveal and edit");
    assert.equal(await valueField().inputValue(), "password: hunter2\n");
  });

  test(`${path}: create, edit and delete with compare-and-swap`, async () => {
    const key = `edit/${hostile}`;
    await tab.go(`${path}/new?prefix=edit/`);
    await tab.main.getByLabel("Name").fill(key);
    await valueField().fill(hostile);
    await tab.click("Create");
    await tab.shows("Details");
    assert.equal(String(await store.get(key)), hostile);
    await check();

    await tab.click("Edit");
    await valueField().fill(`mine ${hostile}`);
    await store.put(key, "theirs");
    await tab.click("Save");
    await tab.shows(/Not saved[^]*theirs/);
    assert.equal(await valueField().inputValue(), `mine ${hostile}`);
    assert.equal(String(await store.get(key)), "theirs");
    await check();
    await tab.click("Replace with my text");
    assert.equal(String(await store.get(key)), `mine ${hostile}`);

    await tab.click("Edit");
    await runCommand();
    assert.equal(String(await store.get(key)), "VALUE");
    await store.put(key, "newer");
    await runCommand().catch(() => {});
    assert.equal(String(await store.get(key)), "newer");

    await tab.click("Cancel");
    await tab.click("Delete");
    await store.put(key, "newest");
    await tab.click("Delete the key");
    await tab.shows(/Not deleted[^]*newest/);
    await check();
    await tab.click("Delete the key");
    assert.equal(await store.get(key), undefined);
    await store.put(key, "again");
    await tab.go(`${path}/delete?key=${escaped(key)}`);
    await runCommand();
    assert.equal(await store.get(key), undefined);
  });

  test(`${path}: download a folder, and delete only what was shown`, async () => {
    const bytes = Buffer.from([0, 255, 13, 10]);
    await Promise.all([store.put(`dir/${hostile}`, bytes), store.put("dir/password", "hunter3"), store.put("dir2", "stays")]);
    await tab.go(`${path}/key?key=dir/${escaped(hostile)}`);
    assert.deepEqual(await tab.download("Download"), bytes);
    await tab.go(`${path}/key/file?key=dir/password`);
    await tab.shows("looks like a secret");
    await tab.go(`${path}?prefix=dir/`);
    await tab.click("Download…");
    await assertMasked();
    const [file, printed] = [JSON.parse(String(await tab.download("Download with secrets"))), JSON.parse(await runCommand())];
    assert.deepEqual(file.kvs ?? file, printed.kvs ?? printed);

    await tab.click("Cancel");
    await tab.click("Delete folder…");
    await store.put("dir/new", "1");
    await tab.click("Delete 2 keys");
    await tab.shows(/Nothing was deleted[^]*dir\/new/);
    await store.put("dir/new", "2");
    await tab.click("Delete 3 keys");
    assert.equal(String(await store.get("dir/password")), "hunter3");
    await assertMasked();
    await check();
    await tab.act("Delete 3 keys", "Deleted 3 keys");
    await tab.shows("No keys with this prefix");
    assert.equal(String(await store.get("dir2")), "stays");
  });
}

test("a restore keeps secrets masked, and does not overwrite another change", async () => {
  const { header } = await host.client("/v3/kv/put", { key: base64("old/password"), value: base64("hunter1\r\n") });
  await stores.keys.put("old/password", "hunter2");
  await tab.go("keys/history?key=old/password");
  await tab.click("Restore…");
  await stores.keys.put("old/password", "hunter3");
  await tab.click("Restore this version");
  await tab.shows("Not restored");
  await assertMasked();
  assert.equal(String(await stores.keys.get("old/password")), "hunter3");
  await tab.click("Restore this version");
  await tab.click("Reveal");
  assert.equal(String(await tab.download("Download")), "hunter1\r\n");
  await stores.keys.remove("old/password");
  await tab.go(`keys/key?key=old/password&rev=${header.revision}`);
  await tab.click("Restore…");
  await tab.click("Restore this version");
  assert.equal(String(await stores.keys.get("old/password")), "hunter1\r\n");
});

test("the editor protects drafts, warns of broken JSON and normalizes Consul names", async () => {
  await tab.go("kv");
  await tab.click("New key");
  await tab.main.getByLabel("Name").fill("draft//a");
  await tab.click("Create");
  await tab.shows("cannot address");
  await tab.main.getByLabel("Name").fill("/draft/a");
  await valueField().fill('{"a": 1,}');
  assert.match(await tab.answer("dismiss", () => tab.click("Cancel")), /Discard/);
  await tab.answer("dismiss", () => tab.page.evaluate(() => history.back()));
  await tab.answer("dismiss", () => tab.page.evaluate(() => location.reload()));
  assert.match(await tab.answer("dismiss", () => tab.click("Create")), /not valid JSON/);
  assert.match(tab.page.url(), /kv\/new/);
  assert.equal(await stores.kv.get("draft/a"), undefined);
  await tab.answer("accept", () => tab.click("Create"));
  assert.equal(String(await stores.kv.get("draft/a")), '{"a": 1,}');
});

test("through a forwarded port, Copy gives the stored text", async (t) => {
  const link = new URL((await startUI(host)).link);
  const port = Number(link.port);
  const forward = createServer((socket) => pipeline(socket, connect(port, "127.0.0.1"), socket, () => {}));
  await once(forward.listen(0, "127.0.0.1"), "listening");
  t.after(() => void forward.close());
  link.port = String(/** @type {AddressInfo} */ (forward.address()).port);
  const remote = await newTab(`${link.origin}/`, { permissions: ["clipboard-read", "clipboard-write"] });
  await remote.go(link.hash);
  for (const value of ['{"a":"\u200d+%"}\r\n', "\nwithout\u200b the clipboard API\r\n"]) {
    await stores.keys.put("copy", value);
    await remote.go("keys/key?key=copy");
    if (value.includes("without")) await remote.page.evaluate("navigator.clipboard.writeText = undefined");
    await remote.act("Copy the stored value", "Copied");
    assert.equal(await remote.page.evaluate(() => navigator.clipboard.readText()), value);
  }
  await remote.close();
});

test("an edit keeps bytes, leases, flags and locks", async () => {
  const key = base64(Buffer.from("raw/\xff", "latin1"));
  const { ID: lease } = await host.client("/v3/lease/grant", { TTL: 3600 });
  for (const value of [base64("\na\n\n"), base64("a\r\nb\r\n"), base64(Buffer.from([0, 255, 13]))]) {
    const { header } = await host.client("/v3/kv/put", { key, value, lease });
    await tab.go("keys/edit?key=raw/%FF");
    await tab.click("Save");
    const [saved] = (await host.client("/v3/kv/range", { key })).kvs;
    assert.deepEqual([saved.value, saved.lease, Number(saved.mod_revision)], [value, lease, Number(header.revision) + 1]);
  }
  await tab.click("Edit");
  await runCommand();
  const [written] = (await host.client("/v3/kv/range", { key })).kvs;
  assert.deepEqual([written.value, written.lease], [base64("VALUE"), lease]);

  await host.consul("PUT", "catalog/register", { Node: "n1", Address: "192.0.2.1" });
  const { ID: session } = await host.consul("PUT", "session/create", { Node: "n1", NodeChecks: [] });
  await host.consul("PUT", `kv/raw/%FF?flags=42&acquire=${session}`, "a\r\n");
  await tab.go("kv?prefix=raw/");
  await tab.click("\\xff");
  await tab.click("Edit");
  await valueField().fill("b\n");
  await tab.click("Save");
  const [entry] = await host.consul("GET", "kv/raw/%FF");
  assert.deepEqual([entry.Value, entry.Flags, entry.Session], [base64("b\r\n"), 42, session]);
});

test("history, formats and Kubernetes objects", async () => {
  for (const replicas of [1, 2, hostile]) await stores.keys.put("doc", JSON.stringify({ name: "web", replicas }));
  await tab.go("keys/key?key=doc");
  await tab.click("YAML");
  await tab.shows("name: web");
  await tab.click("Hex");
  await tab.shows("7b 22 6e 61");
  await tab.click("History");
  assert.equal((await tab.main.locator("del").innerText()).trim(), '"replicas": 2');
  await tab.check();
  const [, second] = await names();
  await tab.main.getByLabel("From").selectOption({ index: 2 });
  await tab.click("Compare");
  assert.equal((await tab.main.locator("del").innerText()).trim(), '"replicas": 1');
  await host.holdfast("ctl", "compact", second);
  await tab.click("History");
  await tab.shows("Compaction has discarded 1 older version");

  await stores.keys.put("/registry/secrets/prod/tls", "k8s:enc:kms:v2:holdfast:\x01\x02");
  await tab.go("keys/key?key=/registry/secrets/prod/tls");
  assert.match(await tab.text(), /object encrypted Kind Secret Name tls Namespace prod Provider kms v2, holdfast/);
  await stores.keys.put("/registry/x", JSON.stringify({ apiVersion: hostile, kind: hostile, metadata: { name: hostile, namespace: hostile } }));
  await tab.go("keys/key?key=/registry/x");
  await tab.shows("not encrypted");
  await tab.check();
});

test("a read-only console of a user who may read one prefix", async () => {
  await Promise.all([stores.keys.put("/x/mine", "1"), stores.keys.put("/y/theirs", "2")]);
  const dir = join(newDirectory(), "x");
  await host.holdfast("access", "add", "x", "--etcd-ro", "/x/", "--out", dir);
  /** @type {(pattern: RegExp) => string} */
  const file = (pattern) => join(dir, readdirSync(dir).find((name) => pattern.test(name)) ?? "");
  const limited = await openUI(host, "--client-cert", file(/^(?!ca)(?!.*key).*\.(crt|pem)$/), "--client-key", file(/key/));
  await limited.go("keys");
  await limited.shows("You may not read all keys");
  await limited.check();
  await limited.click("/x/");
  await limited.click("mine");
  await limited.shows("This console is read-only");
  assert.equal(await limited.main.getByRole("link", { name: "Edit" }).count(), 0);
  for (const page of ["keys/key?key=/y/theirs", "keys/deleted", "keys/live", "keys/search?q=e", "keys/key/file?key=/y/theirs", "keys/folder/file?prefix=/"]) {
    await limited.go(page);
    await limited.shows("You do not have permission");
  }
  await limited.close();
});

test("holdfast etcd offers a user the prefixes of their roles", async () => {
  const etcd = await startEtcd();
  await etcd.client("/v3/kv/put", { key: base64("/x/mine"), value: base64("1") });
  await etcd.client("/v3/auth/role/add", { name: "r" });
  await etcd.client("/v3/auth/role/grant", { name: "r", perm: { permType: "READ", key: base64("/x/"), range_end: base64("/x0") } });
  for (const [user, role] of [["root", "root"], ["u", "r"]]) {
    await etcd.client("/v3/auth/user/add", { name: user, password: "pw" });
    await etcd.client("/v3/auth/user/grant", { user, role });
  }
  await etcd.client("/v3/auth/enable", {});
  etcd.env.ETCDCTL_PASSWORD = "pw";
  const user = await openUI(etcd, "--user", "u", "--write");
  await user.go("keys");
  await user.click("/x/");
  assert.deepEqual(await names(user), ["mine"]);
  await user.click("Live changes");
  await user.shows("Following changes");
  await user.click("Delete folder…");
  await user.click("Delete 1 key");
  await user.shows("You do not have permission");
  await user.go("kv");
  await user.shows("Not available here");
  await user.close();
  await etcd.kill();
});

test("a client agent pages, and shows only what the token may read", async () => {
  const root = "11111111-2222-3333-4444-555555555555";
  const acl = { enabled: true, default_policy: "deny", tokens: { agent: root } };
  const server = await startAgent({ config: { acl: { ...acl, tokens: { ...acl.tokens, initial_management: root } } } });
  const client = await startAgent({ name: "a2", join: server, config: { acl } });
  const Rules = 'key_prefix "" { policy = "read" } key_prefix "b" { policy = "deny" }';
  const { ID } = await until("the policy", () => server.consul("PUT", "acl/policy", { Name: "p", Rules }, root));
  const { SecretID } = await server.consul("PUT", "acl/token", { Policies: [{ ID }] }, root);
  for (const key of ["a", "b/hidden", "c/1", "d"]) await server.consul("PUT", `kv/${key}`, "1", root);
  assert.deepEqual(await client.consul("GET", "kv/?keys&separator=/&limit=1&from=b", undefined, SecretID), ["c/"]);

  const agent = await openAgent(client);
  await agent.logIn(SecretID);
  await agent.go("kv");
  assert.deepEqual(await names(agent), ["a", "c/", "d"]);
  await agent.shows("Keys that you may not read are not shown");
  await agent.click("Download…");
  await agent.shows("Keys that you may not read");
  assert.doesNotMatch(String(await agent.download("Download 3 keys")), /hidden/);
  await agent.go("kv/folder/delete?prefix=c/");
  await agent.click("Delete 1 key");
  await agent.shows(/You do not have permission[^]*0 of 1 key/);
  await agent.go("kv/edit?key=a");
  await agent.click("Save");
  await agent.shows("You do not have permission");
  await agent.close();
});
