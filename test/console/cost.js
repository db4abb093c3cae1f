// Compares what pages cost a member with very much data and a member with little.

import { readFileSync } from "node:fs";

import { large as addCertificates } from "./scenes/certificates.js";
import { large as addKeys } from "./scenes/keys.js";
import { openUI } from "./browser.js";
import { startServer } from "./clusters.js";
import { until } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

const pages = ["keys?prefix=/jobs/", "keys?prefix=/registry/", "keys?prefix=/registry/pods/", "kv?prefix=accounts/", "certificates"];
const [rounds, requests] = [5, 20];

/**
 * @param {Host} host
 * @returns {number} the CPU time of its server, in milliseconds
 */
function cpuTime(host) {
  const fields = readFileSync(`/proc/${host.process?.child.pid}/stat`, "utf8").split(") ")[1].split(" ");
  return (Number(fields[11]) + Number(fields[12])) * 10;
}

/**
 * Requests a page without showing it.
 * @param {Tab} tab
 * @param {string} page
 * @returns {Promise<number>} the number of table rows
 */
function load(tab, page) {
  return tab.page.evaluate(async (url) => {
    const headers = { "Holdfast-Console": "1", "Holdfast-Session": localStorage.getItem("holdfast-session") ?? "" };
    const reply = await (await fetch(url, { headers })).json();
    return reply.html.split("<tr").length - 2;
  }, page);
}

/**
 * Prints the median CPU time of the member for each page.
 * @param {Host} large a member with the data of the scene "large"
 * @returns {Promise<void>}
 */
export async function compareCost(large) {
  const small = await startServer();
  await addKeys(small, 1000);
  await addCertificates(small, 1000);
  const sides = await Promise.all([small, large].map(async (host) => ({ host, tab: await openUI(host) })));
  for (const { tab } of sides) await tab.go("no-page");
  for (const page of pages) {
    const results = [];
    for (const { tab } of sides) results.push({ rows: await until(page, async () => Math.max(await load(tab, page), 0)), times: /** @type {number[]} */ ([]) });
    for (let round = 0; round < rounds; round++) {
      for (const [i, { host, tab }] of sides.entries()) {
        const before = cpuTime(host);
        for (let n = 0; n < requests; n++) await load(tab, page);
        results[i].times.push((cpuTime(host) - before) / requests);
      }
    }
    const [few, many] = results.map(({ rows, times }) => `${times.sort((a, b) => a - b)[rounds >> 1]} ms for ${rows} rows`);
    console.log(`${page}: ${few} with little data, ${many} with much`);
  }
}
