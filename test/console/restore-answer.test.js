// The answer to "Can I restore to this time?" agrees with `holdfast restore` and `holdfast backup list`.

import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";

import { openUI, shutDown } from "./browser.js";
import { send, startServer } from "./clusters.js";
import { newDirectory, paste, until } from "./processes.js";
import { ReverseProxy } from "./proxy.js";
import { credentials, s3Error, startS3 } from "./s3.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** @type {Host} */
let host;
/** @type {Tab} */
let tab;
/** @type {ReverseProxy} in front of the S3 server */
let bucket;
let stopS3 = () => {};
let code = "";
/** @type {{time: string, file: string}[]} the writes, and the incremental backups that contain them */
const writes = [];
/** the command that restores the second write */
let command = "";

/** @returns {Promise<string[]>} the scheduled backups, oldest first */
async function files() {
  const { text } = await send(`${bucket.target}/backups`, {});
  return [...text.matchAll(/<Key>prod\/([^<]*\.age)<\/Key>/g)].map((match) => match[1]);
}

/**
 * @param {string} value
 * @returns {Promise<{time: string, file: string}>}
 */
async function backUp(value) {
  await host.client("/v3/kv/put", { key: btoa("k"), value: btoa(value) });
  const written = new Date();
  await until("the backup", async () => new Date((await host.client("/holdfast/v1/backup/schedule")).progress.covered) > written);
  const listing = await host.client("/holdfast/v1/backup/list");
  return { time: listing.clusters[0].histories[0].ranges.at(-1).until, file: (await files()).at(-1) ?? "" };
}

/**
 * Asks a new console, which has no earlier listing to reuse.
 * @param {string} time
 * @returns {Promise<string>} the headline of the answer
 */
async function ask(time) {
  await tab?.close();
  tab = await openUI(host);
  await tab.go(`backups?at=${time}`);
  return tab.main.locator("#answer h3").innerText();
}

before(async () => {
  const s3 = await startS3();
  stopS3 = s3.stop;
  bucket = await ReverseProxy.start();
  bucket.target = s3.url;

  const socket = join(newDirectory(), "admin.sock");
  host = await startServer({ consul: false, args: ["--admin-socket", socket] });
  Object.assign(host.env, credentials);
  code = await host.holdfast("backup", "recovery", "create");
  await host.holdfast("backup", "schedule", `s3://backups/prod?endpoint=${bucket.url}`, "--log-every", "1s");
  await until("the first backup", () => host.holdfast("backup", "status", "--check"));
  for (const value of ["a", "b", "c", "d"]) writes.push(await backUp(value));

  assert.match(await ask(writes[1].time), /^Yes/);
  command = await tab.main.locator("#answer .command code").innerText();
});
afterEach(() => {
  bucket.recover();
  rmSync(join(host.dir, "restored.data"), { recursive: true, force: true });
});
after(async () => {
  await shutDown();
  bucket.close();
  stopS3();
});

test("a question about now waits for the next backup", async () => {
  bucket.holds = (request) => request.method === "PUT";
  await host.client("/v3/kv/put", { key: btoa("k"), value: btoa("now") });
  await until("a time after the write", async () => {
    await tab.go("backups?at=now");
    return (await tab.main.locator("#answer h3").innerText()).startsWith("Waiting for the backup");
  });
  await tab.check();

  bucket.recover();
  await tab.shows("Yes, you can restore");
  await paste(host, await tab.main.locator("#answer .command code").innerText(), { HOLDFAST_BACKUP_CODE: code });
  writes.push(await backUp("e"));
});

const withheld = s3Error(403, "AccessDenied");
const archived = s3Error(403, "InvalidObjectState");
const missing = s3Error(404, "NoSuchKey");

for (const { name, write, reply, works } of [
  { name: "a later file is withheld", write: 2, reply: withheld, works: false },
  { name: "a later file is archived", write: 2, reply: archived, works: false },
  { name: "a later file is missing", write: 2, reply: missing, works: true },
  { name: "an earlier file is withheld", write: 0, reply: withheld, works: false },
  { name: "an earlier file is missing", write: 0, reply: missing, works: false },
  { name: "the newest file is withheld", write: -1, reply: withheld, works: false },
]) {
  test(`the answer agrees with the command if ${name}`, async () => {
    const file = writes.at(write)?.file ?? "";
    bucket.replace = (request) => {
      if (request.url?.includes(file)) return reply;
      // The leader must not repair the damage with a new full backup.
      return request.method === "PUT" || request.method === "POST" ? withheld : undefined;
    };

    const refusal = await paste(host, command, { HOLDFAST_BACKUP_CODE: code }).then(() => "", String);
    assert.ok(works ? refusal === "" : refusal.includes(file), refusal);
    assert.match(await ask(writes[1].time), works ? /^Yes/ : /^No/);

    if (works || write === 0) return;
    await tab.shows(`Make ${file} readable`);
    await tab.main.locator("#ranges .badge", { hasText: "Blocked" }).first().waitFor();
    await tab.check();
    const listed = await host.holdfast("backup", "list");
    assert.ok(listed.includes(`a restore needs the later backup ${file}`), listed);
    assert.doesNotMatch(listed, /restorable from/);
  });
}
