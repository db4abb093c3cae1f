// The Overview and Backups pages.

import { linkSync, readdirSync, rmSync, writeFileSync } from "node:fs";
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
 * Schedules frequent backups, deletes some of their files to leave gaps, and fills the destination.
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
  // A listing reads only the names and sizes of most incremental backups, so these stand for six days.
  const [, cluster, rest] = files("log")[0].match(/^(\w+)-.*Z(-\w+-\w+)-/) ?? [];
  const [from, index] = ["1", "2"].map((n) => n.padStart(16, "0"));
  let original = "";
  for (let i = 0, now = Date.now() - 3600_000; i < 100_000; i++) {
    const time = new Date(now - i * 5000).toISOString().replace(/[-:]/g, "");
    const file = join(destination, `${cluster}-${index}-${from}-${time}${rest}-1.log.age`);
    // Hard links are much quicker to create and to delete than files.
    if (i % 10_000 === 0) writeFileSync((original = file), "x");
    else linkSync(original, file);
  }
}
