// Tests the warnings of a console whose cluster has been replaced.

import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";

import { openUI, shutDown } from "./browser.js";
import { startServer, startStandby } from "./clusters.js";

/** @import { Tab } from "./browser.js" */

after(shutDown);

/**
 * Waits for the warning that every page shows.
 * @param {Tab} tab
 * @param {string | RegExp} text
 * @returns {Promise<void>}
 */
function warns(tab, text) {
  return tab.page.locator("#cluster-note").filter({ hasText: text }).waitFor();
}

test("the pages of the previous cluster name its successor", async () => {
  const primary = await startServer({ consul: false });
  await primary.holdfast("ctl", "put", "first", "previous value");
  const standby = await startStandby(primary);
  const tab = await openUI(primary);
  await tab.shows(/site-b\s+was seen following/);
  await standby.holdfast("standby", "promote", "--data-dir", join(standby.dir, "data"));
  await tab.go("keys/key?key=first");
  await tab.shows("previous value");
  await warns(tab, new RegExp(`The cluster at ${standby.clientURL} .* has taken over`));
  await tab.check();
  await tab.close();
});

test("the pages warn if a restored cluster responds at the same address", async () => {
  const host = await startServer({ consul: false });
  const [data, code, backup] = ["data", "code", "full.backup"].map((name) => join(host.dir, name));
  writeFileSync(code, await host.holdfast("backup", "recovery", "create"));
  await host.holdfast("backup", "create", backup);
  const tab = await openUI(host);
  await tab.shows("Members");
  await host.kill();
  rmSync(data, { recursive: true });
  await host.holdfast("restore", backup, "--code-file", code, "--name", host.name, "--data-dir", data, "--advertise-host", host.address);
  await host.start();
  await tab.go("keys");
  await warns(tab, /The console was started for cluster [0-9a-f]{16}, but its address now belongs to cluster [0-9a-f]{16}/);
  await tab.close();
});
