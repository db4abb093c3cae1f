// The pages Access and Audit log.

import { writeFileSync } from "node:fs";
import { join } from "node:path";

/** @import { Tab } from "../browser.js" */
/** @import { Host } from "../clusters.js" */

/**
 * @param {string} path
 * @param {string} selector of a link on that page
 * @returns {(tab: Tab) => Promise<boolean>}
 */
const detail = (path, selector) => async (tab) => {
  await tab.go(path);
  return tab.follow(selector);
};

/** @type {Record<string, (tab: Tab) => Promise<unknown>>} */
export const pages = {
  access: (tab) => tab.go("access"),
  "access-subject": detail("access", "tbody tr:last-child th a"),
  async "access-check"(tab) {
    if (!(await detail("access", "tbody tr:last-child th a")(tab))) return false;
    await tab.click("Check a permission");
    await tab.main.locator("[name=resource]").fill("/web/color");
    return tab.click("Check");
  },
  "access-roles": (tab) => tab.go("access/roles"),
  "access-tokens": (tab) => tab.go("access/tokens"),
  "access-revoke": detail("access/tokens", "tbody a"),
  "access-self": (tab) => tab.go("access/self"),
  audit: (tab) => tab.go("audit"),
  "audit-older": detail("audit", "a[rel=next]"),
  "audit-search": (tab) => tab.go("audit?outcome=refused"),
  "audit-event": detail("audit", "tbody a"),
};

/**
 * Adds 1,000 subjects and more than 100,000 audit events.
 * @param {Host} host
 * @returns {Promise<void>}
 */
export async function large(host) {
  // Each write below an audited prefix is an event, and only the configuration file sets the prefixes.
  const file = join(host.dir, "audit.yaml");
  writeFileSync(file, "audit:\n  prefixes: [/audited/]\n");
  await host.process?.stop("SIGTERM");
  host.args.push("--config", file);
  await host.start();
  const success = Array.from({ length: 100 }, (_, i) => ({ request_put: { key: btoa(`/audited/${i}`) } }));
  for (let i = 0; i < 1000; i += 20) {
    await Promise.all(Array.from({ length: 20 }, (_, j) => Promise.all([
      host.client("/v3/kv/txn", { success }),
      host.client("/holdfast/v1/access/add", { name: `service-${i + j}`, rules: [{ space: "etcd", name: `/services/${i + j}/`, prefix: true, access: "write" }] }),
    ])));
  }
}
