// The pages for services, nodes and locks.

/** @import { Tab } from "../browser.js" */
/** @import { Host } from "../clusters.js" */

/**
 * Returns a function that opens a page and follows links from there.
 * @param {string} path
 * @param {...string} links beginnings of URLs
 * @returns {(tab: Tab) => Promise<boolean>}
 */
function reach(path, ...links) {
  return async (tab) => {
    await tab.go(path);
    for (const link of links) if (!(await tab.follow(`a[href^="${link}"]`))) return false;
    return true;
  };
}

export const pages = {
  services: reach("services"),
  service: reach("services", "services/service?"),
  instance: reach("services", "services/service?", "services/instance?"),
  nodes: reach("nodes"),
  node: reach("nodes", "nodes/node?"),
  locks: reach("locks"),
  sessions: reach("locks/sessions"),
  session: reach("locks", "locks/session?"),
  "session-destroy": reach("locks", "locks/session?", "locks/session/destroy?"),
  "etcd-lock": reach("locks", "locks/queue?"),
  leases: reach("locks/leases"),
  "lease-revoke": reach("locks/leases", "locks/lease?", "locks/lease/revoke?"),
};

/**
 * Calls each for the numbers below count, 16 at a time.
 * @param {number} count
 * @param {(n: number) => Promise<unknown>} each
 * @returns {Promise<void>}
 */
async function times(count, each) {
  let next = 0;
  await Promise.all(Array.from({ length: 16 }, async () => {
    while (next < count) await each(next++);
  }));
}

/**
 * Registers 2,000 services with 10,000 instances on 500 nodes, and acquires 1,000 Consul locks and
 * 500 etcd locks.
 * @param {Host} host
 * @returns {Promise<void>}
 */
export async function large(host) {
  /** @type {(n: number) => string} */
  const nodeName = (n) => `worker-${String(n).padStart(3, "0")}`;
  await times(500, (n) => {
    const Node = nodeName(n);
    /** @type {object[]} */
    const operations = [
      { Node: { Verb: "set", Node: { Node, Address: `10.1.${n >> 8}.${n & 255}`, Meta: { zone: `zone-${n % 3}` } } } },
      { Check: { Verb: "set", Check: { Node, CheckID: "disk", Name: "Disk space", Status: n === 77 ? "critical" : "passing", Output: `/var is ${n === 77 ? 100 : 41}% full` } } },
    ];
    for (let slot = 0; slot < 20; slot++) {
      // The gateway runs on every node, and the other 1,999 services share the remaining slots.
      const name = slot === 0 ? "gateway" : `app-${String((n * 19 + slot) % 1999).padStart(4, "0")}`;
      const ID = `${name}-${n}`;
      const fails = (n * 20 + slot) % 331 === 0 || (slot === 0 && n % 25 === 0);
      const Output = fails ? `dial tcp 10.1.0.1:${8000 + slot}: connect: connection refused` : "HTTP GET /health: 200 OK";
      operations.push(
        { Service: { Verb: "set", Node, Service: { ID, Service: name, Port: 8000 + slot, Tags: ["production", `v${slot % 4}`] } } },
        { Check: { Verb: "set", Check: { Node, CheckID: `service:${ID}`, ServiceID: ID, Name: "HTTP health", Status: fails ? "critical" : "passing", Output } } },
      );
    }
    return host.consul("PUT", "txn", operations);
  });
  await times(500, async (n) => {
    const { ID } = await host.consul("PUT", "session/create", { Name: `scheduler-${n}`, Node: nodeName(n), NodeChecks: [], TTL: "1h" });
    await host.consul("PUT", "txn", ["a", "b"].map((shard) => ({ KV: { Verb: "lock", Key: `shards/${n}${shard}/leader`, Session: ID } })));
  });
  await times(1000, async (n) => {
    const ID = 0x10000000 + n;
    await host.client("/v3/lease/grant", { ID, TTL: 3600 });
    await host.client("/v3/kv/put", { key: btoa(`/locks/job-${n >> 1}/${ID.toString(16)}`), lease: ID });
  });
}
