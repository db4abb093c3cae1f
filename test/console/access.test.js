// Tests the pages Access and Audit log in all three server modes.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { dirname, join } from "node:path";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";

import { hostile, openUI, shutDown } from "./browser.js";
import { startAgent, startEtcd, startServer } from "./clusters.js";
import { binary, until } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

after(shutDown);

/**
 * Runs the command line that a page shows.
 * @param {Tab} tab
 * @param {Host} host
 * @returns {Promise<string>} its output, whatever its exit code
 */
async function runEquivalent(tab, host) {
  const line = await tab.main.locator(".equivalent code").innerText();
  const env = { ...host.env, PATH: `${dirname(binary)}:${host.env.PATH}` };
  return (await promisify(execFile)("sh", ["-c", `${line} 2>&1 || true`], { env, cwd: host.dir })).stdout;
}

/**
 * Opens a section from the navigation.
 * @param {Tab} tab
 * @param {string} name
 * @returns {Promise<void>}
 */
async function section(tab, name) {
  await tab.page.locator(".sidebar").getByRole("link", { name, exact: true }).click();
  await tab.loaded();
}

/**
 * Fills in a field of a filter, and waits for the result.
 * @param {Tab} tab
 * @param {string} name
 * @param {string} value
 * @returns {Promise<void>}
 */
async function filter(tab, name, value) {
  await tab.main.locator(`[name=${name}]`).fill(value);
  await tab.page.waitForURL((url) => (url.searchParams.get(name) ?? "") === value);
  await tab.loaded();
}

/**
 * @param {Tab} tab
 * @param {string} verb
 * @param {string} resource
 * @returns {Promise<void>}
 */
async function ask(tab, verb, resource) {
  await tab.main.getByLabel("Verb").selectOption(verb);
  await tab.main.locator("[name=resource]").fill(resource);
  await tab.click("Check");
}

/** @type {(tab: Tab) => Promise<string[]>} */
const rows = (tab) => tab.main.locator("tbody tr").allInnerTexts();

/** @type {(tab: Tab) => Promise<unknown>} waits for a request with which the audit log looks for new events */
const poll = (tab) => tab.page.waitForResponse(/audit\/events\?.*seen=/);

describe("holdfast server", () => {
  /** @type {Host} */
  let host;
  /** @type {Tab} */
  let tab;

  /** @type {(name: string) => Promise<Tab>} */
  const openAs = (name) => openUI(host, "--client-cert", join(host.dir, name, "cert.pem"), "--client-key", join(host.dir, name, "key.pem"));

  before(async () => {
    host = await startServer({ consul: false });
    await host.holdfast("access", "add", "web", "--etcd-rw", "/web/", "--etcd-ro", hostile, "--out", "web");
    await host.holdfast("access", "add", "eve", "--role", "auditor", "--out", "eve");
    await host.client("/v3/auth/role/add", { name: hostile });
    await host.client("/v3/auth/role/add", { name: "unused" });
    await host.client("/v3/auth/user/add", { name: hostile, options: { no_password: true } });
    await host.client("/v3/auth/user/grant", { user: hostile, role: hostile });
    await Promise.all(Array.from({ length: 110 }, (_, i) => host.client("/holdfast/v1/access/add", { name: `x${1000 + i}`, roles: ["backup"] })));
    tab = await openUI(host, "--write");
  });

  test("subjects are listed, paged and filtered, and have a page", async () => {
    await section(tab, "Access");
    await tab.shows("with the permissions of an admin certificate");
    assert.equal((await rows(tab)).length, 100);
    await tab.click("Next page");
    await tab.shows("x1109");
    await filter(tab, "q", "onerror");
    assert.equal((await rows(tab)).length, 2);
    await tab.check();
    await tab.click(hostile);
    await tab.shows("inactive until auth enable");
    await tab.check();
    assert.ok((await runEquivalent(tab, host)).startsWith(`${hostile}, client`));
    await tab.go("access?admins=true");
    assert.match((await rows(tab)).join("|"), /^[^|]*equivalent to admin[^|]*$/);
    await tab.go("access/subject?name=web");
    await tab.shows('read and write etcd keys with the prefix "/web/"');
    await tab.shows("certificate/client/");
    assert.equal(await tab.main.getByRole("link", { name: "Show in Certificates" }).getAttribute("href"), "certificates?q=web");
  });

  test("Can X do Y? gives the answer of the command", async () => {
    await tab.go("access/check?name=web");
    await ask(tab, "write", "/web/color");
    await tab.shows('Yes, web may write the etcd key "/web/color"');
    await tab.shows("subject web has the rule");
    await ask(tab, "write", `-${hostile}`);
    await tab.shows("No, web may not write");
    await tab.check();
    assert.match(await runEquivalent(tab, host), /^denied: web may not write the etcd key "-/);
    await ask(tab, "do", "fly");
    await tab.shows("verb do needs one of these actions");
  });

  test("roles include those equivalent to admin and those without users", async () => {
    await section(tab, "Access");
    await tab.click("Roles");
    assert.deepEqual((await rows(tab)).filter((row) => /^\w+ equivalent to admin/.test(row)).map((row) => row.split(" ")[0]), ["admin", "standby"]);
    await tab.shows("unused");
    await tab.check();
    await tab.click(hostile);
    await tab.shows("An etcd role with 1 user");
    await tab.check();
    assert.ok((await runEquivalent(tab, host)).includes(`Role ${hostile}`));
  });

  test("tokens are listed without secrets, and a revocation is checked and audited", async () => {
    await host.holdfast("ca", "create", "site");
    const holder = hostile.slice(0, 64);
    const secrets = [await host.holdfast("token", "create"), await host.holdfast("ca", "grant", "site", "--to", holder, "--profile", "server", "--host", "a.example")];
    await section(tab, "Access");
    await tab.click("Tokens");
    await tab.shows(holder);
    await tab.check();
    const html = await tab.page.content();
    for (const secret of secrets) assert.ok(!html.includes(secret.trim().slice(-20)));
    for (const kind of ["join-token", "grant"]) {
      await tab.click(new RegExp(`^Revoke ${kind}/`));
      await tab.shows("cannot be undone");
      if (kind === "grant") await tab.check();
      await tab.act("Revoke", `Revoked ${kind}/`);
      await tab.loaded();
      assert.ok(!(await host.holdfast("credential", "list")).includes(`${kind}/`));
    }
    await tab.shows("No active tokens");
    const { name } = await host.client("/holdfast/v1/access/self");
    await tab.go(`audit?action=join+token+revoke&actor=${encodeURIComponent(name)}`);
    assert.equal((await rows(tab)).length, 1);
  });

  test("the audit log is filtered, paged and detailed", async () => {
    await section(tab, "Audit log");
    /** @type {() => Promise<number[]>} */
    const numbers = () => tab.main.locator("tbody tr").evaluateAll((all) => all.map((row) => Number(row.id.split("-")[2])));
    await tab.click("Pause");
    const newest = await numbers();
    await tab.click("Older events");
    const all = [...newest, ...(await numbers())];
    assert.equal(newest.length, 100);
    assert.deepEqual(all, all.map((_, i) => all[0] - i));
    await tab.click("Newest events");
    await filter(tab, "action", "user");
    await filter(tab, "q", hostile.toUpperCase());
    assert.equal((await rows(tab)).length, 2);
    await tab.check();
    assert.equal((await runEquivalent(tab, host)).trim().split("\n").length, 2);
    const shown = await tab.main.locator("tbody time").first().innerText();
    await tab.follow("tbody a");
    await tab.shows(hostile);
    await tab.check();
    assert.match(JSON.parse(await runEquivalent(tab, host)).action, /^user grant/);

    // The time range is in the zone in which the page shows times.
    await tab.click("Same action");
    const minute = shown.slice(0, 16).replace(" ", "T");
    await filter(tab, "since", minute);
    await tab.shows(hostile);
    await filter(tab, "until", "2020-01-01T00:00");
    await tab.shows("No events match the filter");
    await tab.go("audit?before=nonsense");
    await tab.shows("does not name a page of the audit log");
  });

  test("the audit log is live, pauses, and does not record its own refreshes", async () => {
    await section(tab, "Audit log");
    await host.client("/v3/auth/role/add", { name: "first-live" });
    await tab.shows("first-live");
    await tab.click("Pause");
    await host.client("/v3/auth/role/add", { name: "second-live" });
    const { newest } = await host.client("/holdfast/v1/audit/key");
    assert.doesNotMatch(await tab.text(), /second-live/);
    await tab.click("Resume");
    await tab.shows("second-live");
    await poll(tab);
    assert.equal((await host.client("/holdfast/v1/audit/key")).newest, newest);
    assert.equal((await rows(tab)).length, 100);
  });

  test("a restricted user sees notes and their own permissions", async () => {
    const web = await openAs("web");
    await section(web, "Access");
    await web.shows("You are web");
    assert.deepEqual(await web.main.locator(".tabs a").allInnerTexts(), ["Your access"]);
    await web.shows('read and write etcd keys with the prefix "/web/"');
    assert.doesNotMatch(await web.text(), /x1000|\beve\b/);
    await web.check();
    await web.go("access/roles");
    await web.shows("etcd roles: not shown");
    await web.go("access/tokens");
    await web.shows("Tokens: not shown");
    await web.click("Your access");
    await web.shows("lease-grant");
    assert.doesNotMatch(await web.text(), /audit-read/);
    await web.check();
    await web.go("access/check?name=eve&verb=read&resource=a");
    await web.shows("The answer: not shown");
    await web.go("audit");
    await web.shows("requires the role auditor or admin");
    await web.close();
    await tab.go("audit?actor=web&outcome=refused");
    await tab.shows("permission denied");
  });

  test("a read-only console shows the command, and revoking its certificate ends a live page", async () => {
    await host.holdfast("token", "create");
    const eve = await openAs("eve");
    await eve.go("access/tokens");
    await eve.click(/^Details of join-token/);
    await eve.shows("This console is read-only");
    await eve.shows("holdfast credential revoke join-token/");
    assert.equal(await eve.main.getByRole("button", { name: "Revoke" }).count(), 0);
    await section(eve, "Audit log");
    await eve.shows("join token create");
    const { identities } = await host.client("/holdfast/v1/access?name=eve");
    await host.holdfast("credential", "revoke", identities[0].credentials[0].id);
    await eve.shows("You do not have permission");
    assert.deepEqual(await rows(eve), []);
    await eve.close();
  });

  test("the logs of all members are merged, and a member that does not answer is named", async () => {
    const second = await startServer({ name: "m2", join: host, consul: false });
    await until("the promotion", async () => !(await host.holdfast("ctl", "member", "list")).includes("true"));
    await second.client("/v3/auth/role/add", { name: "made-on-m2" });
    await tab.close();
    tab = await openUI(host, "--endpoints", `${host.clientURL},${second.clientURL}`);
    await section(tab, "Audit log");
    await tab.shows("Events of m1, m2");
    await tab.shows("made-on-m2");
    await second.kill();
    await tab.shows(/The events of the member m2 are missing\.\s+It did not answer/);
    await tab.shows("second-live");
    await tab.close();
    await host.kill();
  });
});

test("holdfast etcd, without and with authentication", async () => {
  const host = await startEtcd();
  await host.client("/v3/auth/user/add", { name: "root", password: "secret" });
  await host.client("/v3/auth/user/grant", { user: "root", role: "root" });
  await host.client("/v3/auth/user/add", { name: "app", password: "secret" });
  await host.client("/v3/auth/role/add", { name: "reader" });
  await host.client("/v3/auth/role/grant", { name: "reader", perm: { permType: "READ", key: btoa("/app/"), range_end: btoa("/app0") } });
  await host.client("/v3/auth/user/grant", { user: "app", role: "reader" });
  const anonymous = await openUI(host);
  await section(anonymous, "Access");
  await anonymous.shows("Authentication is disabled, so every client has all permissions");
  await anonymous.shows("etcd role reader");
  await anonymous.check();
  await host.client("/v3/auth/enable", {});
  await anonymous.click("Roles");
  await anonymous.shows("Roles: not shown");
  await anonymous.shows("holdfast ui --user NAME");
  await anonymous.close();

  host.env.ETCDCTL_PASSWORD = "secret";
  const root = await openUI(host, "--user", "root");
  await section(root, "Access");
  await root.shows("Authentication is enabled. You are the user root");
  await root.click("app");
  await root.click("Check a permission");
  await ask(root, "read", "/app/a");
  await root.shows('the etcd role "reader" has the rule');
  assert.match(await runEquivalent(root, host), /^allowed: app may read/);
  await root.go("audit?action=authenticate&actor=root");
  await poll(root);
  const logins = (await rows(root)).length;
  await poll(root);
  assert.equal((await rows(root)).length, logins);

  // Changing a password invalidates the user's tokens. With the same password, the console logs in again.
  /** @type {(user: string, password: string) => Promise<unknown>} */
  const setPassword = async (user, password) => {
    const { token } = await host.client("/v3/auth/authenticate", { name: "root", password: "secret" });
    return host.call("POST", `${host.clientURL}/v3/auth/user/changepw`, { name: user, password }, { Authorization: token });
  };
  const app = await openUI(host, "--user", "app");
  await section(app, "Access");
  await app.shows("Users: not shown");
  await setPassword("app", "secret");
  await app.click("Your access");
  await app.shows("You are the user app");
  await app.shows('read etcd keys with the prefix "/app/"');
  await app.close();
  await root.go("audit");
  await setPassword("root", "secret");
  await setPassword("app", "other");
  await until("three password changes", async () => (await rows(root)).filter((row) => /passw/.test(row) && /asked/.test(row)).length === 3);
  await setPassword("root", "other");
  await root.shows("authentication failed");
  assert.deepEqual(await rows(root), []);
  await root.close();
  await host.kill();
});

test("a Consul agent shows tokens, policies and roles, but no secret", async () => {
  const admin = "5a3b1c9e-0000-4000-8000-00000000aaaa";
  const host = await startAgent({ config: { acl: { enabled: true, default_policy: "deny", tokens: { initial_management: admin } } } });
  const rules = `# ${hostile}\nkey_prefix "web/" { policy = "read" }`;
  const policy = await until("ACLs", () => host.consul("PUT", "acl/policy", { Name: "web-read", Description: hostile, Rules: rules }, admin));
  const role = await host.consul("PUT", "acl/role", { Name: "web", Description: hostile, Policies: [{ ID: policy.ID }] }, admin);
  const token = await host.consul("PUT", "acl/token", { Description: hostile, Roles: [{ ID: role.ID }], ServiceIdentities: [{ ServiceName: "api" }] }, admin);
  host.env.CONSUL_HTTP_TOKEN = admin;
  const tab = await openUI(host);
  /** @type {(text: string) => Promise<void>} */
  const checkPage = async (text) => {
    await tab.shows(text);
    await tab.check();
    const html = await tab.page.content();
    assert.ok(!html.includes(admin) && !html.includes(token.SecretID));
  };
  await section(tab, "Access");
  await checkPage("equivalent to admin");
  await tab.click(hostile);
  await checkPage('key_prefix "web/"');
  assert.ok((await runEquivalent(tab, host)).includes("web-read"));
  await tab.click("Check a permission");
  await ask(tab, "read", "web/color");
  await tab.shows("Yes, ");
  await tab.click("Roles");
  await checkPage(hostile);
  await tab.click("Policies");
  await checkPage(hostile);
  await tab.click("web-read");
  await checkPage(`# ${hostile}`);
  assert.ok((await runEquivalent(tab, host)).includes('key_prefix "web/"'));
  await tab.go("access/token?id=5a3b1c9e-0000-4000-8000-00000000bbbb");
  await tab.shows("No token has this accessor ID");
  await section(tab, "Audit log");
  await tab.shows("Events of a1");
  await tab.close();

  host.env.CONSUL_HTTP_TOKEN = token.SecretID;
  const restricted = await openUI(host);
  await section(restricted, "Access");
  await restricted.shows("Tokens: not shown");
  await restricted.click("Your access");
  await restricted.shows("service api");
  assert.ok(!(await restricted.page.content()).includes(token.SecretID));
  await section(restricted, "Audit log");
  await restricted.shows("You do not have permission");
});
