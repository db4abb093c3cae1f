// Pages of other sites cannot use the Consul API of an agent that has no ACLs.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after, test } from "node:test";

import { newTab, shutDown } from "./browser.js";
import { startAgent } from "./clusters.js";

/** @import { AddressInfo } from "node:net" */

after(shutDown);

test("DNS rebinding and cross-site requests fail, even if the page imitates a program", async (t) => {
  const agent = await startAgent();
  await agent.consul("PUT", "kv/secret", "hidden");

  // The site serves its page, and passes API requests unchanged to the agent, as after DNS rebinding.
  /** @type {string[]} */
  const seen = [];
  const site = createServer((req, res) => {
    if (!req.url?.startsWith("/v1/")) return void res.end("<!doctype html><title>Another site</title>");
    req.pipe(request(agent.consulURL + req.url, { method: req.method, headers: req.headers }, (answer) => {
      seen.push(`${req.method} ${answer.statusCode}`);
      answer.pipe(res.writeHead(answer.statusCode ?? 502, answer.headers));
    }));
  });
  await once(site.listen(0, "127.0.0.1"), "listening");
  t.after(() => site.close().closeAllConnections());
  const { port } = /** @type {AddressInfo} */ (site.address());
  const [foreign, own] = [`http://other.example:${port}`, `http://127.0.0.1:${port}`];
  const { page } = await newTab(foreign);

  /**
   * @param {string} url
   * @param {{method?: string, mode?: "no-cors", headers?: Record<string, string>}} init
   * @returns {Promise<number | string>} the status that the page sees
   */
  const load = (url, init = {}) => page.evaluate(
    ({ url, init }) => fetch(url, { referrerPolicy: "no-referrer", ...init }).then((r) => r.status, () => "blocked"), { url, init });

  await page.goto(own);
  assert.equal(await load("/v1/kv/secret"), 200);

  await page.goto(foreign);
  /** @type {Record<string, string>[]} */
  const disguises = [{}, { "User-Agent": "node", "Accept-Language": "*", "Sec-Fetch-Mode": "cors" }, { "User-Agent": "Mozilla/5.0 PowerShell/7.4.1", "Accept-Language": "" }];
  for (const headers of disguises) {
    for (const method of ["GET", "DELETE"]) {
      assert.equal(await load("/v1/kv/secret", { method, headers }), 403, `${method} with ${JSON.stringify(headers)}`);
      assert.equal(await load(`${own}/v1/kv/secret`, { method, headers }), "blocked");
    }
  }
  await load(`${own}/v1/operator/keyring`, { method: "POST", mode: "no-cors" }); // needs no preflight request
  assert.equal(seen.at(-1), "POST 403");
  assert.equal((await agent.consul("GET", "kv/secret")).length, 1);
});
