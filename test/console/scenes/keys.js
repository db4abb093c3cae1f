// The pages of etcd's keys and Consul's KV store.

/** @import { Tab } from "../browser.js" */
/** @import { Host } from "../clusters.js" */

/**
 * Opens the first key below the first folders.
 * @param {Tab} tab
 * @param {string} store
 * @returns {Promise<boolean>}
 */
async function openKey(tab, store) {
  await tab.go(store);
  while (!(await tab.follow(`tbody a[href^="${store}/key?"]`))) {
    if (!(await tab.follow("tbody a"))) return false;
  }
  return true;
}

/**
 * @param {Tab} tab
 * @param {string} path
 * @param {RegExp} end what the page shows when its scan has ended
 * @returns {Promise<void>}
 */
async function scan(tab, path, end) {
  await tab.go(path);
  await tab.main.filter({ hasText: end }).waitFor({ timeout: 300_000 });
}

/** @type {Record<string, (tab: Tab) => Promise<unknown>>} */
export const pages = {
  keys: (tab) => tab.go("keys"),
  "keys-folder": async (tab) => (await tab.go("keys"), tab.follow('tbody a[href^="keys?"]')),
  "keys-search": (tab) => scan(tab, "keys/search?q=web", /is complete|More matches/),
  "keys-deleted": (tab) => tab.go("keys/deleted"),
  "keys-live": (tab) => tab.go("keys/live"),
  "keys-key": (tab) => openKey(tab, "keys"),
  "keys-history": async (tab) => (await openKey(tab, "keys")) && tab.follow('.tabs a[href^="keys/history"]'),
  "keys-edit": async (tab) => (await openKey(tab, "keys")) && tab.follow('a[href^="keys/edit"]'),
  "keys-restore": async (tab) => (await pages["keys-history"](tab)) && tab.follow('a[href^="keys/restore"]'),
  "keys-download": async (tab) => (await pages["keys-folder"](tab)) && tab.follow('a[href^="keys/folder/download"]'),
  "keys-delete-folder": async (tab) => (await pages["keys-folder"](tab)) && tab.follow('a[href^="keys/folder/delete"]'),
  kv: (tab) => tab.go("kv"),
  "kv-folder": async (tab) => (await tab.go("kv"), tab.follow('tbody a[href^="kv?"]')),
  "kv-deleted": (tab) => tab.go("kv/deleted"),
  "kv-key": (tab) => openKey(tab, "kv"),
};

/** @type {(text: string) => string} */
const base64 = (text) => Buffer.from(text).toString("base64");

/**
 * Calls write with the numbers below count, in batches that fit into a transaction.
 * @param {number} count
 * @param {(numbers: number[]) => Promise<unknown>} write
 * @returns {Promise<void>}
 */
async function inBatches(count, write) {
  let next = 0;
  await Promise.all(Array.from({ length: 8 }, async () => {
    while (next < count) await write(Array.from({ length: Math.min(128, count - next) }, () => next++));
  }));
}

/** @type {[string, string, number][]} the resource, kind and padding of Kubernetes objects */
const resources = [
  ["events", "Event", 40], ["events", "Event", 40], ["events", "Event", 40], ["pods", "Pod", 200], ["pods", "Pod", 200],
  ["configmaps", "ConfigMap", 90], ["leases", "Lease", 0], ["secrets", "Secret", 30],
];

/**
 * @param {number} i
 * @returns {[string, string]} a key and its value
 */
function objectNumber(i) {
  const [resource, kind, padding] = resources[i % resources.length];
  const metadata = { name: `${i % 1000 ? "app" : "web"}-${i}`, namespace: `team-${Math.floor(Math.sqrt(i) / 4)}` };
  return [`/registry/${resource}/${metadata.namespace}/${metadata.name}`, JSON.stringify({ apiVersion: "v1", kind, metadata, note: "x".repeat(padding) })];
}

/**
 * Stores etcd keys, of which 30% are in one folder, and a tenth as many Consul KV entries.
 * @param {Host} host
 * @param {number} count
 * @returns {Promise<void>}
 */
export async function large(host, count = 1_000_000) {
  await inBatches(count, (numbers) => host.client("/v3/kv/txn", {
    success: numbers.map((i) => {
      const [key, value] = i < count * 0.3 ? [`/jobs/${String(i).padStart(7, "0")}`, "queued"] : objectNumber(i);
      return { requestPut: { key: base64(key), value: base64(value) } };
    }),
  }));
  await inBatches(count / 10, (numbers) => host.consul("PUT", "txn", numbers.map((i) => ({
    KV: { Verb: "set", Key: i % 2 ? `accounts/${i}` : `config/service-${i % 400}/setting-${i}`, Value: base64(`{"value": ${i}}`) },
  }))));
}
