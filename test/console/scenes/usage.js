// The Usage pages.

/** @import { Tab } from "../browser.js" */

/** @type {Record<string, (tab: Tab) => Promise<unknown>>} */
export const pages = {
  async usage(tab) {
    await tab.go("usage");
    await tab.page.waitForFunction(() => Number(document.querySelector("[data-points]")?.getAttribute("data-points")) >= 10);
  },
  "usage-prefixes": (tab) => tab.go("usage/prefixes"),
  "usage-prefix": async (tab) => (await tab.go("usage/prefixes"), tab.follow("tbody a")),
};
