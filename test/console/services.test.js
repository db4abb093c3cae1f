// Services, nodes and locks under `holdfast ui`. agent.test.js covers the console of an agent.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";

import { hostile, openUI, shutDown } from "./browser.js";
import { startEtcd, startServer } from "./clusters.js";
import { binary, newDirectory, until } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** @type {Host} */
let host;
/** @type {Tab} */
let tab;

after(shutDown);

/**
 * Registers an instance with one check.
 * @param {string} Node
 * @param {string} name
 * @param {string} Status
 * @param {string} Output
 * @returns {Promise<unknown>}
 */
function register(Node, name, Status, Output) {
  const ID = `${name}-${Node}`;
  return host.consul("PUT", "catalog/register", {
    Node, Address: "10.0.0.1", Service: { ID, Service: name, Port: 8080, Tags: [`${name}-tag`], Meta: { version: "1.4" } },
    Check: { CheckID: `service:${ID}`, ServiceID: ID, Name: `${name} check`, Status, Output },
  });
}

/**
 * Creates a session that holds keys.
 * @param {object} session
 * @param {...string} keys escaped
 * @returns {Promise<string>} its ID
 */
async function lock(session, ...keys) {
  const { ID } = await host.consul("PUT", "session/create", { Node: "n1", NodeChecks: [], ...session });
  for (const key of keys) assert.ok(await host.consul("PUT", `kv/${key}?acquire=${ID}`, "value"));
  return ID;
}

/**
 * Joins the queue of an etcd lock, as etcd's clients do.
 * @param {Host} on
 * @param {string} name
 * @param {number} ID
 * @param {string} value
 * @returns {Promise<void>}
 */
async function contend(on, name, ID, value = "") {
  await on.client("/v3/lease/grant", { ID, TTL: 3600 });
  await on.client("/v3/kv/put", { key: btoa(`${name}/${ID.toString(16)}`), value: btoa(value), lease: ID });
}

/**
 * Opens a writable console as a new subject.
 * @param {Host} on
 * @param {...string} permissions flags of `holdfast access add`
 * @returns {Promise<Tab>}
 */
async function openAs(on, ...permissions) {
  const out = join(newDirectory(), "x");
  await on.holdfast("access", "add", "x", ...permissions, "--out", out);
  return openUI(on, "--write", "--client-cert", join(out, "cert.pem"), "--client-key", join(out, "key.pem"));
}

/** @returns {NodeJS.ProcessEnv} the variables with which Consul's tools reach the host */
function consulEnvironment() {
  const [CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY, CONSUL_CACERT] = host.credentials();
  const PATH = `${dirname(binary)}:${host.env.PATH}`;
  return { ...host.env, PATH, CONSUL_HTTP_ADDR: host.consulURL, CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY, CONSUL_CACERT };
}

/**
 * Runs the equivalent command that a page shows.
 * @param {Tab} from
 * @returns {Promise<string>} its output
 */
async function runEquivalent(from) {
  const command = await from.main.locator(".equivalent code").first().innerText();
  return (await promisify(execFile)("bash", ["-c", command], { env: consulEnvironment(), cwd: host.dir })).stdout;
}

/**
 * Waits until the first column of the page's tables lists exactly these names.
 * @param {Tab} on
 * @param {...string} names
 * @returns {Promise<void>}
 */
async function lists(on, ...names) {
  await until(`the rows ${names}`, async () => {
    assert.deepEqual(await on.main.locator("tbody th").allInnerTexts(), names);
    return true;
  });
}

/**
 * Opens a page from the navigation.
 * @param {Tab} on
 * @param {string} name
 * @returns {Promise<void>}
 */
async function open(on, name) {
  await on.page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name, exact: true }).click();
  await on.loaded();
}

/**
 * @param {Tab} on
 * @param {string} text
 * @returns {Promise<void>}
 */
async function filter(on, text) {
  await on.main.getByRole("searchbox").fill(text);
  await on.page.waitForURL((url) => (url.searchParams.get("q") ?? "") === text);
  await on.loaded();
}

before(async () => {
  host = await startServer();
  await register("n1", "api", "passing", "200 OK");
  await register("n1", "web", "passing", "200 OK");
  await register("n2", "web", "critical", "connection refused");
  await register("n3", "db", "passing", "accepting connections");
  await register("n4", "cache", "passing", "PONG");
  await host.consul("PUT", "catalog/register", { Node: "n3", Address: "10.0.0.3", Check: { CheckID: "disk", Name: "Disk", Status: "critical", Output: "no space left" } });
  await host.consul("PUT", "catalog/register", { Node: "n4", Address: "10.0.0.4", Check: { CheckID: "_node_maintenance", Name: "Node Maintenance Mode", Notes: "kernel upgrade" } });
  tab = await openUI(host, "--write");
});

test("services are listed with the failing first, and can be filtered", async () => {
  await open(tab, "Services");
  assert.deepEqual((await tab.main.locator("tbody th").allInnerTexts()).slice(0, 4), ["db", "web", "cache", "api"]);
  assert.match(await tab.text(), /db Critical 0 of 1 Disk db-tag web Critical 1 of 2 web check web-tag cache Maintenance/);
  assert.match(await runEquivalent(tab), /web +web-tag/);
  await tab.click("Critical 2");
  await lists(tab, "db", "web");
  await filter(tab, "WEB");
  await lists(tab, "web");
  await filter(tab, "api");
  await tab.shows("No service matches");
  await open(tab, "Services");
  await tab.click("cache-tag");
  await lists(tab, "cache");
});

test("a service shows why it is failing, and follows changes", async () => {
  await open(tab, "Services");
  await tab.click("db");
  assert.match(await tab.text(), /No instance is available.*Failing checks Critical Disk Node check on n3 disk no space left/);
  await open(tab, "Services");
  await tab.click("cache");
  assert.match(await tab.text(), /Maintenance Node Maintenance Mode .* Reason: kernel upgrade/);
  await open(tab, "Services");
  await tab.click("web");
  assert.match(await tab.text(), /1 of 2 instances healthy.*web-n2 on n2 .*connection refused/);
  await lists(tab, "web-n2", "web-n1");
  assert.equal(JSON.parse(await runEquivalent(tab)).length, 2);
  await register("n2", "web", "passing", "200 OK");
  await tab.shows("2 of 2 instances healthy");
  await tab.click("web-n1");
  assert.match(await tab.text(), /10\.0\.0\.1:8080 on n1.*200 OK.*web-tag.*version 1\.4/);
});

test("a node shows its checks, services and sessions", async () => {
  await lock({ Name: "cron", Node: "n3" }, "cron/leader");
  await open(tab, "Nodes");
  assert.deepEqual((await tab.main.locator("tbody th").allInnerTexts()).slice(0, 2), ["n3", "n4"]);
  assert.match(await runEquivalent(tab), /n3/);
  await tab.click("n3");
  assert.match(await tab.text(), /no space left.*db-n3 Critical db.*Sessions.*cron n3 cron\/leader/);
  assert.match(await runEquivalent(tab), /db +db-tag/);
  await tab.go("nodes/node?name=gone");
  await tab.shows('The node "gone" does not exist');
});

test("everything that users wrote stays text", async () => {
  const Node = `node${hostile}`;
  const Checks = [{ CheckID: hostile, ServiceID: hostile }, { CheckID: `own${hostile}` }].map((c) => ({ ...c, Name: hostile, Notes: hostile, Output: hostile, Type: hostile, Status: "warning" }));
  await host.consul("PUT", "catalog/register", {
    Node, Address: hostile, NodeMeta: { note: hostile }, TaggedAddresses: { [hostile]: `${hostile}2` }, Checks,
    Service: { ID: hostile, Service: hostile, Address: hostile, Tags: [hostile], Meta: { note: hostile } },
  });
  await lock({ Name: hostile, Node, NodeChecks: [hostile] }, `${encodeURIComponent(hostile)}%FF`);
  await contend(host, hostile, 0xabc, hostile);
  const text = hostile.slice(0, 36); // lists shorten long texts
  const checked = new Set();
  const check = async () => {
    const path = new URL(tab.page.url()).pathname;
    await tab.shows(text);
    if (!checked.has(path)) await tab.check();
    checked.add(path);
  };
  for (const [section, ...links] of [
    ["Services", "services/service?name=%22", "services/instance?"],
    ["Nodes", "nodes/node?name=node%22"],
    ["Locks", "locks/session?", "locks/session/destroy?", "locks/sessions"],
    ["Locks", "locks/queue?", "locks/lease?", "locks/lease/revoke?", "locks/leases"],
  ]) {
    await open(tab, section);
    await check();
    for (const link of links) {
      assert.ok(await tab.follow(`a[href^="${link}"]`), link);
      await check();
      if (link.startsWith("services/service")) assert.equal(JSON.parse(await runEquivalent(tab))[0].Service.Service, hostile);
    }
  }
  await open(tab, "Locks");
  assert.equal(await tab.main.locator('a[href^="kv/key?"][href$="%FF"]').count(), 1);
});

test("a search finds the holder of a lock, and its session can be destroyed", async () => {
  const id = await lock({ Name: "patroni", TTL: "1h", Behavior: "delete", LockDelay: "5s" }, "pg/main/leader", "pg/main/member");
  await open(tab, "Locks");
  await filter(tab, "main/LEAD");
  await lists(tab, "pg/main/leader");
  await tab.shows(/pg\/main\/leader\s+Held\s+\S+ subject\s+patroni\s+n1\s+1h/);
  assert.deepEqual(JSON.parse(await runEquivalent(tab)).Locks, [{ Key: "pg/main/leader", Session: id }]);
  await tab.click("patroni");
  await tab.click("Destroy session…");
  assert.match(await tab.text(), /for the next 5 s.*Keys that will be deleted 2 keys/);
  await lists(tab, "pg/main/leader", "pg/main/member");
  await tab.act("Destroy session", "Destroyed the session patroni.");
  assert.equal(await host.consul("GET", "kv/pg/main/leader"), undefined);
  assert.deepEqual(await host.consul("GET", `session/info/${id}`), []);
});

test("an etcd lock is held by the oldest key, and its lease can be revoked", async () => {
  await contend(host, "/election", 0xf2, "first-leader");
  await contend(host, "/election", 0xf1, "second-leader");
  await open(tab, "Locks");
  await filter(tab, "/election");
  await tab.shows(/\/election\s+Held\s+\S+ subject\s*00000000000000f2\s*1/);
  await tab.click("/election");
  await lists(tab, "/election/f2", "/election/f1");
  assert.match(await runEquivalent(tab), /^\/election\/f2\s+\/election\/f1/);
  assert.doesNotMatch(await tab.page.content(), /first-leader/);
  await tab.click("Open the holder's key");
  await tab.shows("first-leader");
  await tab.page.goBack();
  await tab.shows("Oldest first");
  await tab.click("00000000000000f2");
  assert.match(await runEquivalent(tab), /attached keys\(\[\/election\/f2\]\)/);
  await tab.click("Revoke lease…");
  await lists(tab, "/election/f2");
  await tab.act("Revoke lease", "Revoked the lease 00000000000000f2.");
  await open(tab, "Locks");
  await tab.shows(/\/election\s+Held\s+\S+ subject\s*00000000000000f1\s*0/);
});

test("a user sees only what the permissions allow, and cannot end another's session", async () => {
  const [mine, other] = [await lock({ Name: "visible" }, "team/lock"), await lock({ Name: "other" }, "private/lock")];
  await contend(host, "/x/lock", 0xd1);
  await contend(host, "/private/lock", 0xd2);
  const user = await openAs(host, "--etcd-ro", "/x/", "--consul-kv-ro", "team/");
  for (const section of ["Services", "Nodes"]) {
    await open(user, section);
    await user.shows(/You do not have permission/);
  }
  await open(user, "Locks");
  await lists(user, "team/lock");
  assert.match(await user.text(), new RegExp(`Some results are not shown.*${mine} Not visible.*The list of all locks: not shown`));
  assert.doesNotMatch(await user.text(), /private/);
  await filter(user, "/x/lock");
  await user.shows(/\/x\/lock\s+Held\s+00000000000000d1/);
  await user.check();
  await user.click("00000000000000d1");
  await user.click("Revoke lease…");
  await user.click("Revoke lease");
  await user.shows("You do not have permission");
  await user.go(`locks/session/destroy?id=${other}`);
  await user.shows("You do not have permission");
  await user.close();
});

test("a lock that the user may not read does not hide other locks", async () => {
  const other = await startServer({ consul: false });
  await contend(other, "/denied", 0xd1);
  await contend(other, "/permitted", 0xd2);
  const user = await openAs(other, "--etcd-ro", "/denied/d1", "--etcd-ro", "/permitted/");
  await open(user, "Locks");
  await user.shows(/Some locks are not shown[^]*\/permitted\s+Held/);
  assert.doesNotMatch(await user.text(), /\/denied/);
  await user.close();
  await other.kill();
});

test("a read-only console shows the commands instead of the actions", async () => {
  const id = await lock({ Name: "stuck" }, "stuck/lock");
  await contend(host, "/stuck", -0xe1);
  const reader = await openUI(host);
  for (const [path, result] of [[`locks/session/destroy?id=${id}`, "true"], ["locks/lease/revoke?id=-e1", "revoked"]]) {
    await reader.go(path);
    assert.match(await reader.text(), /stuck.*This console is read-only/);
    assert.equal(await reader.main.locator("form").count(), 0);
    assert.ok((await runEquivalent(reader)).includes(result));
    await reader.shows("does not exist");
  }
  await reader.close();
});

test("holdfast etcd has locks but no services", async () => {
  const etcd = await startEtcd();
  await contend(etcd, "/job", 0xa1);
  const other = await openUI(etcd);
  await open(other, "Services");
  await other.shows("Service discovery is not enabled");
  await open(other, "Locks");
  await lists(other, "/job");
  await other.shows("Consul locks: not shown");
  await other.close();
});
