// A page that follows changes says so only while it does, and misses nothing when it resumes.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { openUI, shutDown } from "./browser.js";
import { startThree } from "./clusters.js";
import { until } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** @type {Host[]} the consoles use only the first */
let hosts;
/** @type {Tab[]} Live changes of etcd keys and of Consul KV */
const tabs = [];
/** @type {Tab} */
let audit;

/** @type {(text: string) => Promise<unknown>} */
const allShow = (text) => Promise.all(tabs.map((tab) => tab.shows(text)));

/**
 * Writes a key to both stores.
 * @param {string} key
 * @returns {Promise<void>}
 */
async function write(key) {
  await until("the etcd write", () => hosts[1].client("/v3/kv/put", { key: btoa(key), value: btoa("v") }));
  await until("the Consul write", () => hosts[1].consul("PUT", `kv/${key}`, "v"));
}

/** @returns {Promise<void>} */
async function noticeOutage() {
  await allShow("Waiting for the cluster");
  for (const tab of tabs) assert.doesNotMatch(await tab.text(), /Following changes|No changes yet/);
}

/**
 * @param {string} key which was written while the pages were not following
 * @returns {Promise<void>}
 */
async function resumeWith(key) {
  for (const tab of tabs) await tab.shows(new RegExp(`Following changes.*(${key}|Changes may be missing)`, "s"));
  await tabs[0].shows(key); // etcd has the history
}

before(async () => {
  hosts = await startThree();
  for (const path of ["keys/live", "kv/live", "audit"]) {
    const tab = await openUI(hosts[0], "--endpoints", hosts[0].clientURL);
    await tab.go(path);
    if (path === "audit") audit = tab;
    else tabs.push(tab);
  }
  await allShow("Following changes");
});
after(shutDown);

test("a quiet prefix is no outage", async () => {
  await Promise.all(tabs.map(async ({ page, main }) => {
    for (let step = 0; step < 2; step++) {
      const replied = page.waitForResponse(/live\/step/).then(() => "a reply");
      const withdrawn = main.locator("[data-withdrawn]").waitFor().then(() => "an outage", () => "");
      assert.equal(await Promise.race([replied, withdrawn]), "a reply");
    }
  }));
});

test("a frozen member interrupts the changes", async (t) => {
  t.after(() => hosts[0].process?.child.kill("SIGCONT"));
  hosts[0].process?.child.kill("SIGSTOP");
  await Promise.all([noticeOutage(), audit.main.locator(".audit-live").waitFor({ state: "hidden" })]);
  await tabs[0].check();
  await write("while-frozen");

  hosts[0].process?.child.kill("SIGCONT");
  await resumeWith("while-frozen");
  await audit.main.locator(".audit-live").waitFor();
});

test("a stopped member interrupts the changes", async () => {
  await hosts[0].kill();
  await noticeOutage();
  await write("while-stopped");

  await hosts[0].start();
  await resumeWith("while-stopped");
});

test("a lost quorum interrupts the changes", async () => {
  await Promise.all([hosts[1].kill(), hosts[2].kill()]);
  await noticeOutage();

  await Promise.all([hosts[1].start(), hosts[2].start()]);
  await write("after-quorum");
  await resumeWith("after-quorum");
});
