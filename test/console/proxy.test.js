// Both consoles behind a reverse proxy.

import assert from "node:assert/strict";
import { after, afterEach, before, describe, test } from "node:test";

import { newTab, shutDown, startUI } from "./browser.js";
import { send, startAgent } from "./clusters.js";
import { until } from "./processes.js";
import { ReverseProxy } from "./proxy.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

const badGateway = { status: 502, type: "text/html", body: "<html><h1 class=injected>502 Bad Gateway</h1></html>" };

/** @type {Host} */
let agent;
/** @type {Record<"ui" | "agent", {proxy: ReverseProxy, tab: Tab}>} */
let consoles;

/** @type {(key: string) => Promise<string>} */
const valueOf = async (key) => atob((await agent.consul("GET", `kv/${key}`))[0].Value);

before(async () => {
  // The browser resolves localhost and *.example to this address.
  const [forUI, forAgent] = await Promise.all([ReverseProxy.start("127.0.0.1"), ReverseProxy.start("127.0.0.1")]);
  const agentURL = forAgent.url.replace("127.0.0.1", "consul.example");
  agent = await startAgent({ config: { ui_config: { enabled: true, content_path: "/tools/consul" } }, args: ["-ui-url", agentURL] });
  forAgent.target = agent.consulURL;
  await until("the leader", () => agent.consul("PUT", "kv/ready", ""));

  // Like an SSH forward, this proxy changes the host and the port of the link.
  const { url, link } = await startUI(agent, "--write");
  forUI.target = url;
  const tab = await newTab(`${forUI.url.replace("127.0.0.1", "localhost")}/`);
  await tab.go(link.slice(url.length));

  consoles = { ui: { proxy: forUI, tab }, agent: { proxy: forAgent, tab: await newTab(`${agentURL}/tools/consul/`) } };
});
after(async () => {
  await shutDown();
  for (const { proxy } of Object.values(consoles)) proxy.close();
});

for (const name of /** @type {const} */ (["ui", "agent"])) {
  describe(name === "ui" ? "holdfast ui" : "the console of an agent", () => {
    afterEach(() => consoles[name].proxy.recover());

    /**
     * Opens the editor of a new key, and types the value "edited".
     * @param {string} key
     * @returns {Promise<{proxy: ReverseProxy, tab: Tab}>}
     */
    async function edit(key) {
      const { tab } = consoles[name];
      await agent.consul("PUT", `kv/${key}`, "original");
      await tab.go(`kv/key?key=${key}`);
      await tab.click("Edit");
      await tab.main.locator("textarea").fill("edited");
      return consoles[name];
    }

    test("a save survives the proxy's error page, and can be repeated", async () => {
      const key = `${name}-error`;
      const { proxy, tab } = await edit(key);

      proxy.replace = (request) => (request.method === "POST" ? badGateway : undefined);
      await tab.click("Save");
      await tab.shows("The change may have been applied");
      assert.equal(await tab.main.locator("textarea").inputValue(), "edited");
      assert.equal(await tab.page.locator(".injected").count(), 0);
      assert.equal(await valueOf(key), "original");

      proxy.recover();
      await tab.act("Save", `Saved ${key}.`);
      await tab.main.locator("textarea").waitFor({ state: "detached" });
      assert.equal(await valueOf(key), "edited");
      assert.deepEqual(tab.faults, []);
    });

    test("a save with a slow reply is sent once, and reported when the reply arrives", async () => {
      const key = `${name}-slow`;
      const { proxy, tab } = await edit(key);

      proxy.holds = (request) => request.method === "POST";
      await tab.main.getByRole("button", { name: "Save", exact: true }).dblclick();
      await until("the request", async () => proxy.held.length);
      assert.equal(await valueOf(key), "edited");
      assert.equal(await tab.page.getByText(`Saved ${key}.`).count(), 0);
      assert.equal(proxy.held.length, 1);

      proxy.recover();
      await tab.page.getByText(`Saved ${key}.`).waitFor();
      await tab.main.locator("textarea").waitFor({ state: "detached" });
    });

    test("a page that meets the proxy's error page loads when the console responds again", async () => {
      const { proxy, tab } = consoles[name];
      proxy.replace = (request) => (request.headers["holdfast-console"] ? badGateway : undefined);
      await tab.go("kv");
      await tab.main.locator("[data-state=offline]").waitFor();

      proxy.recover();
      await tab.main.getByRole("link", { name: "ready" }).waitFor();
    });
  });
}

test("holdfast ui refuses a proxy under a DNS name, and recommends SSH", async () => {
  const { status, text } = await send(consoles.ui.proxy.url, { headers: { Host: "console.example" } });
  assert.equal(status, 403);
  assert.match(text, /ssh -L/);
});

test("the verdict is withdrawn while a proxy fails or holds the replies", async () => {
  const { proxy, tab } = consoles.ui;
  await tab.page.clock.install();
  await tab.go("overview");
  /** @type {(text: string) => Promise<unknown>} */
  const eventually = (text) => until(text, async () => {
    const shown = (await tab.text()).includes(text);
    if (!shown) await tab.page.clock.fastForward(4000);
    return shown;
  });

  const disturbances = [
    () => (proxy.replace = () => badGateway),
    () => (proxy.replace = () => ({ status: 503, type: "application/json", body: '{"message": "no healthy upstream"}' })),
    () => (proxy.holds = () => true),
  ];
  for (const disturb of disturbances) {
    await eventually("No problems found");
    disturb();
    await eventually("The current health of the cluster is unknown");
    assert.doesNotMatch(await tab.text(), /No problems found/);
    proxy.recover();
  }
  await eventually("No problems found");
});

test("the health of services and nodes, and the state of locks, are withdrawn while a proxy fails", async () => {
  const { proxy, tab } = consoles.agent;
  await agent.consul("PUT", "catalog/register", { Node: "n1", Address: "127.0.0.1", Service: { Service: "web" }, Check: { Name: "up", Status: "passing" } });
  const { ID } = await agent.consul("PUT", "session/create", { Node: "n1", NodeChecks: [] });
  await agent.consul("PUT", `kv/lock?acquire=${ID}`, "");
  await tab.page.clock.install();

  const claims = tab.main.locator(".badge").filter({ hasText: /^(Passing|Held)$/ });
  /** @type {(shown: boolean) => Promise<unknown>} */
  const eventually = (shown) => until(tab.page.url(), async () => {
    await tab.page.clock.fastForward(3000);
    return (await claims.count()) > 0 === shown;
  });

  for (const page of ["services", "services/service?name=web", "nodes", "locks"]) {
    await tab.go(page);
    await eventually(true);
    proxy.replace = () => badGateway;
    await eventually(false);
    assert.doesNotMatch(await tab.text(), /1 of 1/);
    proxy.recover();
    await eventually(true);
  }
});
