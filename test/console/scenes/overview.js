// The Overview and Backups pages.

import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";

import { newDirectory, until } from "../processes.js";

/** @import { Tab } from "../browser.js" */
/** @import { Host } from "../clusters.js" */

/** @type {Record<string, (tab: Tab) => Promise<unknown>>} */
export const pages = {
  async overview(tab) {
    await tab.go("overview");
    await tab.page.waitForFunction(() => Number(document.querySelector("[data-points]")?.getAttribute("data-points")) >= 20);
  },
  backups: (tab) => tab.go("backups"),
  async "backups-answer"(tab) {
    await tab.go("backups?at=10s+ago");
    return (await tab.main.locator("#answer").count()) > 0;
  },
};

/**
 * Schedules frequent backups, and deletes some of their files to leave gaps.
 * @param {Host} host
 * @returns {Promise<void>}
 */
export async function large(host) {
  const destination = newDirectory();
  await host.holdfast("backup", "recovery", "create");
  await host.holdfast("backup", "schedule", destination, "--log-every", "1s");
  /** @type {(kind: string) => string[]} */
  const files = (kind) => readdirSync(destination).filter((name) => name.endsWith(`.${kind}.age`)).sort();
  /** @type {(kind: string, more: number) => Promise<unknown>} */
  const writeUntil = (kind, more) => {
    const wanted = files(kind).length + more;
    return until("backup files", async () => (await host.client("/v3/kv/put", { key: btoa("/heartbeat") })) && files(kind).length >= wanted);
  };
  for (let gaps = 0; gaps < 3; gaps++) {
    await writeUntil("log", 5);
    rmSync(join(destination, files("log").at(-2) ?? ""));
    await host.holdfast("backup", "schedule", destination); // makes the leader check the files
    await writeUntil("state", 1);
  }
  // Frequent incremental backups would slow down the other sections while they store their data.
  await host.holdfast("backup", "schedule", "--log-every", "5s");
}
