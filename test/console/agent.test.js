// The console that a Consul agent serves at /ui/.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { openAgent, openUI, shutDown } from "./browser.js";
import { send, startAgent } from "./clusters.js";
import { Process, paste, until } from "./processes.js";

/** @import { Host } from "./clusters.js" */

const root = "3f1c2a9e-0000-4000-8000-000000000001";
const acl = { enabled: true, default_policy: "deny", enable_key_list_policy: true };

/** @type {Host} a server whose own token is a management token */
let server;
/** @type {Host} a client of server with `ui`, and a default token that can read the service web */
let client;
/** @type {Host} a server without ACLs, with a content path and rules for its HTTP port */
let restricted;
/** @type {Host} */
let disabled;
let webToken = "";

after(shutDown);

/**
 * @param {string} Name
 * @param {string} Rules
 * @returns {Promise<string>} the secret of a new token
 */
async function newToken(Name, Rules) {
  await server.consul("PUT", "acl/policy", { Name, Rules }, root);
  return (await server.consul("PUT", "acl/token", { Policies: [{ Name }] }, root)).SecretID;
}

/**
 * Creates a session on the node n1 that holds a key.
 * @param {Host} agent
 * @param {string} key
 * @returns {Promise<string>} the session's ID
 */
async function lock(agent, key) {
  await agent.consul("PUT", "catalog/register", { Node: "n1", Address: "10.0.0.1" }, root);
  const { ID } = await agent.consul("PUT", "session/create", { Name: "holder", Node: "n1", NodeChecks: [] }, root);
  await agent.consul("PUT", `kv/${key}?acquire=${ID}`, "", root);
  return ID;
}

/**
 * Sends a request as the console's script does.
 * @param {Host} agent
 * @param {string} path
 * @param {{token?: string, method?: string, headers?: Record<string, string>, localAddress?: string}} options
 * @returns {Promise<{status: number, text: string}>}
 */
function load(agent, path, { token, headers, ...options } = {}) {
  return send(agent.consulURL + path, { ...options, headers: { "Holdfast-Console": "1", ...(token && { "X-Consul-Token": token }), ...headers } });
}

before(async () => {
  [server, restricted, disabled] = await Promise.all([
    startAgent({ config: { acl: { ...acl, tokens: { initial_management: root, agent: root } } }, args: ["-ui-url", "http://Consul.example:80/ui/"] }),
    startAgent({ config: {
      ui_config: { enabled: true, content_path: "/tools/consul" },
      http_config: { block_endpoints: ["/v1/catalog/nodes", "/v1/kv"], allow_write_http_from: ["127.0.0.1/32"] },
    } }),
    startAgent({ config: { ui_config: undefined } }),
  ]);
  webToken = await until("the ACL system", () => newToken("web", `service "web" { policy = "read" } node_prefix "" { policy = "read" }`));
  for (const Service of ["web", "payroll"]) await server.consul("PUT", "catalog/register", { Node: "n1", Address: "10.0.0.1", Service: { Service } }, root);
  client = await startAgent({ name: "c1", join: server, config: { ui_config: undefined, ui: true, acl: { ...acl, tokens: { agent: root, default: webToken } } } });
});

test("the console is disabled by default", async () => {
  assert.equal((await send(`${disabled.consulURL}/ui/`, {})).status, 404);
  assert.equal((await load(disabled, "/ui/services")).status, 404);
  assert.match((await send(`${disabled.consulURL}/`, {})).text, /ui_config\.enabled/);
});

test("ui, ui_config.enabled and content_path serve the console, and / redirects to it", async () => {
  for (const [agent, base] of /** @type {[Host, string][]} */ ([[server, "/ui/"], [client, "/ui/"], [restricted, "/tools/consul/"]])) {
    for (const path of ["/", base.slice(0, -1)]) {
      const { status, headers } = await send(agent.consulURL + path, {});
      assert.deepEqual([status, headers.location], [301, base]);
    }
    const shell = await send(agent.consulURL + base, {});
    assert.ok(shell.text.includes(`<base href="${base}">`));
    assert.match(String(shell.headers["content-security-policy"]), /default-src 'none'/);
    assert.equal((await send(`${agent.consulURL}${base}static/app.js`, {})).status, 200);
  }
  assert.equal((await send(`${restricted.consulURL}/ui/`, {})).status, 404);
});

test("Consul's bookmarks lead to the same objects", async () => {
  for (const [from, to] of [
    ["dc1", "services"],
    ["dc1/services", "services"],
    ["dc1/services/web/instances", "services/service?name=web"],
    ["dc1/services/web/instances/n1/web-1/health-checks", "services/instance?id=web-1&node=n1"],
    ["dc1/services/a%2Fb/instances", "services/service?name=a%2Fb"],
    ["dc1/nodes/n1/health-checks", "nodes/node?name=n1"],
    ["dc1/kv/app/", "kv?prefix=app%2F"],
    ["dc1/kv/app/a%20b/edit", "kv/key?key=app%2Fa+b"],
  ]) {
    const { status, headers } = await send(`${server.consulURL}/ui/${from}`, {});
    assert.deepEqual([status, headers.location], [302, `/ui/${to}`]);
  }
});

test("the pages of holdfast server are absent", async () => {
  const shell = (await send(`${server.consulURL}/ui/`, {})).text;
  assert.deepEqual([...shell.matchAll(/<li><a href="([^"]*)"/g)].map((m) => m[1]).sort(), ["kv", "locks", "nodes", "services"]);
  for (const path of ["overview", "keys/key?key=a", "certificates", "access", "audit"]) {
    assert.match((await load(server, `/ui/${path}`, { token: root })).text, /no page at this address/, path);
  }
  for (const method of ["GET", "POST"]) assert.match((await load(server, "/ui/locks/lease/revoke?id=1", { token: root, method })).text, /"state":"unsupported"/);
});

test("Space used names a command that measures the folder", async () => {
  for (const key of ["large/key", "small"]) await server.consul("PUT", `kv/measured/${key}`, "value", root);
  const tab = await openAgent(server);
  await tab.logIn(root);
  await tab.go("kv?prefix=measured/");
  await tab.click("Space used");
  await tab.check();
  const command = (await tab.main.locator(".command code").innerText()).replace("http://SERVER:8500", server.consulURL);
  assert.match(await paste(server, command, { CONSUL_HTTP_TOKEN: root }), /measured\/large\//);
  await tab.close();
});

test("a draft survives a change of the token", async () => {
  const tab = await openAgent(server);
  await tab.logIn(root);
  await tab.go("kv/new");
  const draft = tab.main.locator("[data-draft]");
  await draft.fill("unsaved");
  await tab.answer("dismiss", () => tab.page.getByRole("button", { name: "Log out" }).click());
  await tab.logIn(root);
  await tab.page.evaluate(() => dispatchEvent(new StorageEvent("storage", { key: "holdfast-token" })));
  assert.equal(await draft.inputValue(), "unsaved");
  await tab.close();
});

test("a user logs in and out under default deny", async () => {
  const tab = await openAgent(server);
  await tab.shows("Log in to see services");
  await tab.check();
  await tab.logIn(webToken);
  await tab.shows("Some results are not shown");
  assert.deepEqual(await tab.main.locator("tbody th").allInnerTexts(), ["web"]);
  await tab.page.getByRole("button", { name: "Log out" }).click();
  await tab.shows("Log in to see services");
  assert.deepEqual(tab.faults, []);
  await tab.close();
});

test("the login refuses an unknown token, and a deleted token is explained", async () => {
  for (const agent of [server, client]) {
    const { AccessorID, SecretID } = await server.consul("PUT", "acl/token", { Policies: [{ Name: "web" }] }, root);
    const tab = await openAgent(agent);
    const dialog = tab.page.getByRole("dialog");
    await tab.page.getByRole("button", { name: "Log in" }).click();
    for (const wrong of ["nonsense", AccessorID]) {
      await dialog.getByLabel("Secret ID").fill(wrong);
      await tab.page.keyboard.press("Enter");
      await dialog.getByText("The ACL token does not exist").waitFor();
    }
    assert.equal(await tab.page.evaluate(() => localStorage.getItem("holdfast-token")), null);
    await dialog.getByRole("button", { name: "Cancel" }).click();

    await tab.logIn(SecretID);
    await server.consul("DELETE", `acl/token/${AccessorID}`, undefined, root);
    await tab.go("services");
    await tab.shows("The ACL token does not exist");
    assert.deepEqual(tab.faults, []);
    await tab.close();
  }
});

test("the console shows a caller no more than the HTTP API does", async () => {
  const id = await lock(server, "payroll/leader");
  const pages = ["services", "services/service?name=payroll", "nodes/node?name=n1", "locks/consul", "locks/sessions", `locks/session?id=${id}`];
  for (const agent of [server, client]) {
    assert.deepEqual(Object.keys(await agent.consul("GET", "catalog/services")), agent === client ? ["web"] : []);
    for (const page of pages) {
      const secret = /id=payroll|payroll\/leader|holder<|(?<=>)payroll<\/a>/;
      assert.match((await load(agent, `/ui/${page}`, { token: root })).text, secret, page);
      assert.doesNotMatch((await load(agent, `/ui/${page}`)).text, secret, page);
    }
    assert.equal((await load(agent, "/ui/services")).text.includes("name=web"), agent === client);
    assert.equal((await load(agent, `/ui/locks/session/destroy?id=${id}`, { method: "POST" })).status, 403);
  }
  const reader = await newToken("sessions", `session_prefix "" { policy = "read" }`);
  assert.equal((await load(client, `/ui/locks/session/destroy?id=${id}`, { method: "POST", token: reader })).status, 403);
  assert.equal((await server.consul("GET", `session/info/${id}`, undefined, root)).length, 1);
  assert.equal((await load(client, `/ui/locks/session/destroy?id=${id}`, { method: "POST", token: root })).status, 200);
  assert.deepEqual(await server.consul("GET", `session/info/${id}`, undefined, root), []);
});

test("the list of locks obeys the rules for keys and the key list policy", async () => {
  const id = await lock(server, "team/leader");
  await lock(server, "private/leader");
  const lister = await newToken("lister", `key_prefix "" { policy = "list" } key_prefix "private/" { policy = "deny" }`);
  const reader = await newToken("reader", `key_prefix "" { policy = "read" }`);
  for (const agent of [server, client]) {
    assert.deepEqual(await agent.consul("GET", "holdfast/locks", undefined, lister), { Locks: [{ Key: "team/leader", Session: id }], More: false, Total: 1 });
    await assert.rejects(agent.consul("GET", "holdfast/locks", undefined, reader), /403/);
    assert.match((await load(agent, "/ui/locks/consul", { token: reader })).text, /enter its whole key/);
    assert.ok((await load(agent, "/ui/locks/consul?q=team/leader", { token: reader })).text.includes(id));
  }
});

test("a semaphore of consul lock shows its holder and who is waiting", async () => {
  const { ID } = await server.consul("PUT", "session/create", { Name: "waiter" }, root);
  await server.consul("PUT", `kv/batch/${ID}?acquire=${ID}`, "", root);
  const holder = new Process(["consul", "lock", "-n", "2", "-name", "worker", "batch", "echo started; exec tail -f /dev/null"], { ...server.env, CONSUL_HTTP_TOKEN: root });
  try {
    await holder.expect(/started/);
    const { html } = JSON.parse((await load(client, "/ui/locks/consul?q=batch/.lock", { token: root })).text);
    const text = html.replace(/(<[^>]*>|\s)+/g, " ");
    assert.match(text, /batch\/ Held semaphore, 2 slots worker a1/);
    assert.match(text, /batch\/ Waiting semaphore, 2 slots waiter a1/);
  } finally {
    await holder.stop("SIGTERM");
  }
});

test("block_endpoints and allow_write_http_from apply to the console", async () => {
  const blocked = await load(restricted, "/tools/consul/nodes");
  assert.equal(blocked.status, 403);
  assert.match(blocked.text, /block_endpoints/);
  assert.equal((await load(restricted, "/tools/consul/services")).status, 200);
  assert.equal((await send(`${restricted.consulURL}/v1/holdfast/locks`, {})).status, 403);
  /** @type {(path: string, body: object) => Promise<{text: string}>} */
  const put = (path, body) => send(`${restricted.consulURL}/v1/${path}`, { method: "PUT", localAddress: "127.0.0.1" }, JSON.stringify(body));
  await put("catalog/register", { Node: "n1", Address: "10.0.0.1" });
  const { ID } = JSON.parse((await put("session/create", { Node: "n1", NodeChecks: [] })).text);
  const destroy = `/tools/consul/locks/session/destroy?id=${ID}`;
  const refused = await load(restricted, destroy, { method: "POST", localAddress: restricted.address });
  assert.equal(refused.status, 403);
  assert.match(refused.text, /allow_write_http_from/);
  assert.equal((await load(restricted, destroy, { method: "POST", localAddress: "127.0.0.1" })).status, 200);
});

test("a foreign Origin or Host is refused", async () => {
  const id = await lock(server, "origin/leader");
  const destroy = `/ui/locks/session/destroy?id=${id}`;
  /** @type {Record<string, string>[]} */
  const foreign = [{ Origin: "http://other.example" }, { "Sec-Fetch-Site": "same-site" }, { Host: "other.example:18500", Origin: "http://other.example:18500" }];
  for (const headers of foreign) assert.equal((await load(server, destroy, { method: "POST", token: root, headers })).status, 403);
  assert.equal((await load(server, "/ui/services", { token: root, headers: { Host: "other.example", "User-Agent": "Mozilla/5.0" } })).status, 403);
  assert.match((await load(server, destroy, { method: "POST", headers: foreign[0] })).text, /proxy.*-ui-url/);
  assert.match((await load(server, "/ui/", { headers: { Host: "upstream", "User-Agent": "Mozilla/5.0" } })).text, /proxy.*Host header/);
  // A form on another site cannot set the console's header, and a preflight request is not approved.
  assert.equal((await send(server.consulURL + destroy, { method: "POST", headers: { "X-Consul-Token": root } })).status, 403);
  const preflight = await send(`${server.consulURL}/ui/services`, { method: "OPTIONS", headers: { Origin: "http://other.example" } });
  assert.equal(preflight.headers["access-control-allow-origin"], undefined);
  assert.equal((await server.consul("GET", `session/info/${id}`, undefined, root)).length, 1);
});

test("-ui-url admits a reverse proxy, whether or not it rewrites the Host header", async () => {
  const Origin = "http://consul.example";
  for (const [key, Host] of Object.entries({ rewritten: new URL(server.consulURL).host, kept: "consul.example" })) {
    const headers = { Origin, Host };
    const id = await lock(server, `proxy/${key}`);
    assert.equal((await load(server, `/ui/locks/session/destroy?id=${id}`, { method: "POST", token: root, headers })).status, 200);
    assert.deepEqual(await server.consul("GET", `session/info/${id}`, undefined, root), []);
  }
  const behindPassword = await load(server, "/ui/services", { headers: { Authorization: "Basic dTpw" } });
  assert.match(behindPassword.text, /log in/i);
});

test("a token that may list only one prefix finds it, and saves a large value", async () => {
  const token = await newToken("app", `key_prefix "app/" { policy = "write" }`);
  await server.consul("PUT", "kv/app/large", "small", token);
  const tab = await openAgent(server);
  await tab.logIn(token);
  await tab.go("kv");
  await tab.shows("Type a prefix that you may read");
  await tab.main.locator("[data-shortcut]").fill("app/");
  await tab.click(/large/);
  await tab.click("Edit");
  const value = "a line of text\n".repeat(5000);
  await tab.main.locator("textarea").evaluate((area, text) => Object.assign(area, { value: text }).value.length, value);
  await tab.act("Save", "Saved app/large.");
  assert.equal(atob((await server.consul("GET", "kv/app/large", undefined, token))[0].Value), value);
  await tab.close();
});

test("a token that may write only one prefix creates a key there, and nowhere else", async () => {
  const token = await newToken("crew", `key_prefix "" { policy = "list" } key_prefix "crew/" { policy = "write" }`);
  const tab = await openAgent(server);
  await tab.logIn(token);
  await tab.go("kv/new?prefix=other/");
  await tab.shows("You lack the permission key:write");

  await tab.go("kv?prefix=crew/");
  await tab.click("New key");
  assert.doesNotMatch(await tab.text(), /You lack/);
  await tab.page.keyboard.type("color");
  await tab.act("Create", "Saved crew/color.");
  await tab.close();
});

test("holdfast ui reaches an agent with the token of its environment", async () => {
  await lock(server, "remote/leader");
  client.env.CONSUL_HTTP_TOKEN = root;
  const tab = await openUI(client);
  await tab.go("locks");
  await tab.shows(/remote\/leader\s+Held\s+holder/);
  await tab.shows("etcd locks: not shown");
  await tab.close();
});

test("a failed agent explains its critical services", async () => {
  await client.consul("PUT", "agent/service/register", { Name: "edge" }, root);
  await until("the registration", async () => (await load(server, "/ui/services/service?name=edge", { token: root })).text.includes("1 of 1 instance healthy"));
  await client.consul("PUT", "agent/service/maintenance/edge?enable=true&reason=deploying", undefined, root);
  await until("maintenance mode", async () => /Maintenance.*deploying/.test((await load(server, "/ui/services/service?name=edge", { token: root })).text));
  await client.kill();
  await until("the failure", async () => (await load(server, "/ui/services/service?name=edge", { token: root })).text.includes("cannot reach this node"));
});
