// Tests that each user is offered only what they may use, and everything that they may use.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";

import { openUI, shutDown, startUI } from "./browser.js";
import { startAgent, startServer } from "./clusters.js";
import { Crawler } from "./crawler.js";
import { until } from "./processes.js";

/** @import { Host } from "./clusters.js" */
/** @import { Form } from "./crawler.js" */

after(shutDown);

/** Matches the links to what a test may destroy, and to the confirmations of actions. */
const always = /spare|…$/;

/** @type {(text: string) => string} */
const base64 = (text) => Buffer.from(text).toString("base64");

/**
 * Submits forms, and returns the paths of those that the cluster has accepted.
 * @param {Crawler} user
 * @param {Form[]} forms
 * @returns {Promise<string[]>}
 */
async function submit(user, forms) {
  const accepted = new Set();
  for (const { action, fields, page } of forms) {
    if ((await user.request(action, page, fields)).state === "ok") accepted.add(action.split("?")[0]);
  }
  return [...accepted].sort();
}

/**
 * Writes Consul's keys, a service, and a lock with its session.
 * @param {Host} host
 * @param {string} [token]
 * @returns {Promise<void>}
 */
async function seedConsul(host, token) {
  await host.consul("PUT", "catalog/register", { Node: "n1", Address: "127.0.0.1", Service: { Service: "web" } }, token);
  for (const { ID } of await host.consul("GET", "session/list", undefined, token)) await host.consul("PUT", `session/destroy/${ID}`, undefined, token);
  const { ID } = await host.consul("PUT", "session/create", { Node: "n1", NodeChecks: [], LockDelay: "0s" }, token);
  for (const key of ["app/own/color", `app/lock?acquire=${ID}`, "other"]) await host.consul("PUT", `kv/${key}`, "1", token);
}

describe("holdfast server", () => {
  /** @type {Host} */
  let host;
  let generation = 0;

  /** @returns {Promise<void>} after it has created whatever an earlier user may have destroyed */
  async function seed() {
    const name = `spare-${++generation}`;
    await host.client("/v3/lease/grant", { ID: 0xd1, TTL: 3600 }).catch(() => {}); // it may still exist
    await host.client("/v3/kv/put", { key: base64("/app/lock/d1"), lease: 0xd1 });
    for (const key of ["/app/own/color", "/app/own/color", "/other"]) await host.client("/v3/kv/put", { key: base64(key), value: base64(name) });
    await Promise.all([
      seedConsul(host),
      host.holdfast("token", "create"),
      host.holdfast("cert", "issue", "shop", "--profile", "server", "--name", name, "--host", "*.shop.example.com", "--out", `${name}-shop`),
      host.holdfast("cert", "issue", "client", "--name", name, "--out", name),
    ]);
  }

  /**
   * Adds a subject.
   * @param {string} name
   * @param {...string} permissions
   * @returns {Promise<string[]>} the flags of its console
   */
  async function add(name, ...permissions) {
    await host.holdfast("access", "add", name, ...permissions, "--out", name);
    return ["--write", "--client-cert", join(host.dir, name, "cert.pem"), "--client-key", join(host.dir, name, "key.pem")];
  }

  /**
   * Adds a subject, which then visits every page and submits every form.
   * @param {string} name
   * @param {...string} permissions
   * @returns {Promise<{navigation: string[], changes: string[]}>}
   */
  async function explore(name, ...permissions) {
    const ui = await startUI(host, ...(await add(name, ...permissions)));
    const user = await Crawler.signIn(ui);
    const navigation = await user.navigation();
    await user.crawl(always);

    // An admin may also revoke the certificates that this test needs.
    const vital = /^(admin|standby)$/.test(permissions[1]);
    const forms = user.forms.filter((f) => !vital || !f.action.startsWith("certificates") || f.title.includes("spare"));
    const changes = await submit(user, forms);
    await ui.ui.stop();
    if (forms.length) await seed();
    assert.deepEqual(user.refused, []);
    return { navigation, changes };
  }

  before(async () => {
    host = await startServer();
    await host.holdfast("ca", "create", "shop");
    await host.holdfast("ca", "policy", "shop", "--wildcards");
    await seed();
  });

  test("no built-in role is offered what the cluster refuses", async (t) => {
    const { html } = await (await Crawler.signIn(await startUI(host))).request("access/roles", "the test");
    const roles = [...html.matchAll(/<th scope="row"[^>]*>(?:<[^>]*>)*([\w-]+)/g)].map((m) => m[1]);
    assert.ok(roles.includes("maintainer"), html);

    /** @type {Record<string, string[]>} changes that a role must still be able to make */
    const expected = {
      admin: ["access/tokens/revoke", "certificates/revoke", "keys/edit", "kv/edit", "locks/lease/revoke", "locks/session/destroy"],
      "ca-operator": ["certificates/revoke"],
      "kube-apiserver": ["keys/delete", "keys/edit", "locks/lease/revoke"],
    };
    // The client port does not accept the certificate of an agent, so that role has no console.
    for (const role of roles.filter((role) => role !== "agent")) {
      await t.test(role, async () => {
        const { navigation, changes } = await explore(`as-${role}`, "--role", role);
        assert.deepEqual((expected[role] ?? []).filter((path) => !changes.includes(path)), []);
        assert.equal(navigation.includes("audit"), ["admin", "standby", "auditor"].includes(role));
      });
    }
  });

  test("a subject that only reads is offered no change", async () => {
    const { navigation, changes } = await explore("reader", "--etcd-ro", "/app/", "--consul-kv-ro", "app/", "--discover");
    assert.deepEqual(navigation, ["overview", "backups", "keys", "kv", "services", "nodes", "locks", "access"]);
    assert.deepEqual(changes, []);
  });

  test("a subject is offered changes only within its prefixes", async () => {
    const { changes } = await explore("writer", "--etcd-ro", "/app/", "--etcd-rw", "/app/own/", "--consul-kv-ro", "app/", "--consul-kv-rw", "app/own/");
    assert.deepEqual(["keys/edit", "keys/delete", "kv/edit", "kv/delete"].filter((path) => !changes.includes(path)), []);
  });

  test("a search for a host finds the wildcard that covers it", async () => {
    const admin = await Crawler.signIn(await startUI(host));
    assert.match((await admin.request("certificates?q=www.shop.example.com", "the test")).html, /\*\.shop\.example\.com/);
    assert.doesNotMatch((await admin.request("certificates?q=a.www.shop.example.com", "the test")).html, /\*\.shop\.example\.com/);
  });

  test("the navigation and the actions follow a change of permissions, and outlast the cluster", async () => {
    const tab = await openUI(host, ...(await add("changing", "--etcd-ro", "/app/")));
    /** @type {(name: string) => import("playwright-core").Locator} */
    const entry = (name) => tab.page.locator(".sidebar").getByRole("link", { name, exact: true });
    await entry("Audit log").waitFor({ state: "hidden" });
    assert.equal(await entry("etcd keys").isVisible(), true);
    await tab.go("keys/edit?key=/app/own/color");
    await tab.shows('You lack the permission etcd:write for "/app/own/color"');
    assert.equal(await tab.main.getByRole("button", { name: "Save" }).count(), 0);
    await tab.check();

    await host.holdfast("access", "add", "changing", "--update", "--role", "auditor", "--etcd-rw", "/app/");
    await until("the new permissions", async () => {
      await tab.go("keys/key?key=/app/own/color");
      return tab.main.getByRole("link", { name: "Edit" }).count();
    });
    await entry("Services").waitFor({ state: "hidden" });
    assert.equal(await entry("Audit log").isVisible(), true);

    await host.kill();
    const [identity] = await Promise.all([tab.page.waitForResponse(/identity$/), tab.page.reload()]);
    assert.match((await identity.json()).html, /offer-audit"[^>]*><i data-offered/);
    await tab.close();
  });
});

test("an agent offers a token only what its policies allow", async () => {
  const root = "11111111-2222-3333-4444-555555555555";
  const acl = { enabled: true, default_policy: "deny", tokens: { agent: root } };
  const server = await startAgent({ config: { acl: { ...acl, tokens: { ...acl.tokens, initial_management: root } } } });
  const client = await startAgent({ name: "a2", join: server, config: { acl } });
  await until("the ACLs", () => client.consul("GET", "acl/token/self", undefined, root));

  const reads = 'key_prefix "app/" { policy = "read" } session_prefix "" { policy = "read" }';
  for (const { Name, Rules, pages, changes } of [
    { Name: "catalog", Rules: 'service "web" { policy = "read" } node_prefix "" { policy = "read" }', pages: ["services", "nodes"], changes: [] },
    { Name: "reader", Rules: reads, pages: ["locks", "kv"], changes: [] },
    {
      Name: "writer", Rules: `${reads} key_prefix "app/own/" { policy = "write" } session "n1" { policy = "write" }`,
      pages: ["locks", "kv"], changes: ["kv/delete", "kv/edit", "kv/folder/delete", "locks/session/destroy"],
    },
  ]) {
    await seedConsul(server, root);
    const { ID } = await server.consul("PUT", "acl/policy", { Name, Rules }, root);
    const { SecretID } = await server.consul("PUT", "acl/token", { Policies: [{ ID }] }, root);
    const user = new Crawler(`${client.consulURL}/ui/`, { "X-Consul-Token": SecretID });
    await user.crawl(always);
    const made = await submit(user, user.forms);
    assert.deepEqual({ refused: user.refused, pages: await user.navigation(), changes: made }, { refused: [], pages, changes }, Name);
  }
});
