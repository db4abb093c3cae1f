// Tests that the next user of an agent's console sees nothing of the previous user's changes.

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { openAgent, shutDown } from "./browser.js";
import { startAgent } from "./clusters.js";
import { until } from "./processes.js";

const root = "3f1c2a9e-0000-4000-8000-000000000001";

after(shutDown);

test("a draft that is discarded at a logout does not return with a late reply", async () => {
  const acl = { enabled: true, default_policy: "deny", tokens: { initial_management: root, agent: root } };
  const agent = await startAgent({ config: { acl } });
  await until("the ACL system", () => agent.consul("PUT", "kv/app/color", "blue", root));
  const tab = await openAgent(agent);
  await tab.logIn(root);
  await tab.go("kv/edit?key=app/color");
  await tab.main.getByLabel("Value", { exact: true }).fill("private");

  // The test decides when the save fails. The page needs no further task to handle the failure.
  await tab.page.evaluate(() => {
    const send = window.fetch;
    window.fetch = (url, options) => {
      if (options?.method !== "POST") return send(url, options);
      window.fetch = send;
      return new Promise((_, reject) => addEventListener("fail", reject));
    };
  });
  await tab.main.getByRole("button", { name: "Save" }).click();
  await tab.answer("accept", () => tab.page.getByRole("button", { name: "Log out" }).click());
  await tab.page.evaluate(() => dispatchEvent(new Event("fail")));

  assert.equal(await tab.page.locator("#outcomes").textContent(), "");
});
