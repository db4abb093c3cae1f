// A verdict in the present tense is current, and a printed command works. The check console-s3 runs this
// file with a real S3 server.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";

import { openUI, shutDown } from "./browser.js";
import { Host, startServer } from "./clusters.js";
import { Process, newDirectory, paste, until } from "./processes.js";
import { ReverseProxy } from "./proxy.js";
import { credentials, s3Error, startS3 } from "./s3.js";

/** @import { Tab } from "./browser.js" */

const realS3 = { skip: !process.env.VERSITYGW && "the check console-s3 runs it" };
const backedUp = "Recent writes are backed up";

/** @type {Host} */
let host;
/** @type {Tab} */
let tab;
/** @type {ReverseProxy} in front of the S3 server */
let bucket;
let stopS3 = () => {};
let firstCode = "";

/** @type {(value: string) => Promise<unknown>} */
const put = (value) => host.client("/v3/kv/put", { key: btoa("k"), value: btoa(value) });
/** @type {() => Promise<any>} */
const status = () => host.client("/holdfast/v1/backup/schedule");
/** @type {() => Promise<string>} */
const check = () => host.holdfast("backup", "status", "--check");

/**
 * Writes a value, and waits until it is backed up.
 * @param {string} value
 * @returns {Promise<string>} a time at which the key had this value
 */
async function backUp(value) {
  await put(value);
  const written = new Date();
  await until("the backup", async () => new Date((await status()).progress.covered) > new Date(+written + 1000));
  return written.toISOString();
}

/**
 * Lets the Backups page load while the destination stalls, until the page says that it is waiting.
 * @returns {Promise<void>}
 */
async function stall() {
  bucket.holds = () => true;
  await until("a stalled check", async () => {
    await tab.go("backups");
    return tab.main.locator("#check [data-state=pending]").count();
  });
}

/** @returns {Promise<string>} the first verdict of the Backups page after a reload */
async function reloadedVerdict() {
  await tab.page.goto(`${tab.base}backups`);
  return tab.main.locator("#check .ov-verdict[data-level]").innerText();
}

before(async () => {
  const s3 = await startS3();
  stopS3 = s3.stop;
  bucket = await ReverseProxy.start();
  bucket.target = s3.url;

  const socket = join(newDirectory(), "admin.sock");
  host = await startServer({ consul: false, args: ["--admin-socket", socket] });
  Object.assign(host.env, credentials);
  firstCode = await host.holdfast("backup", "recovery", "create");
  await host.holdfast("backup", "schedule", `s3://backups/prod?endpoint=${bucket.url}`, "--log-every", "1s");
  [tab] = await Promise.all([openUI(host, "--endpoints", `unix://${socket}`), until("the first backup", check)]);
});
afterEach(() => bucket.recover());
after(async () => {
  await shutDown();
  bucket.close();
  stopS3();
});

test("a slow check of the backups hides neither a later failure nor the recovery", async () => {
  await stall();
  bucket.recover();
  await tab.shows(backedUp);
  await tab.shows("Restorable");

  bucket.replace = () => s3Error(403, "InvalidAccessKeyId");
  await put("refused");
  await until("the failure", async () => (await status()).progress.failed);
  await assert.rejects(check());
  assert.match(await reloadedVerdict(), /have been failing since.*S3 rejected the credentials/);
  await tab.shows("The timeline: not shown");

  bucket.recover();
  await tab.shows(new RegExp(`${backedUp}.*Checked (just now|\\d+ s ago)`, "s"));
  await tab.shows(/The destination was listed (just now|\d+ s ago)/);
  await check();
});

test("a destination that accepts no writes, but lists its files, fails like the command", realS3, async () => {
  bucket.replace = (request) => (request.method === "PUT" ? s3Error(403, "AccessDenied") : undefined);
  await put("denied");
  await tab.shows("have been failing since");

  const printed = await check().then(() => "", (error) => String(error.stdout));
  const problems = await tab.main.locator("#check .ov-needs li").allInnerTexts();
  assert.equal(problems.map((text) => `problem: ${text}\n`).join("").toLowerCase(), printed.replaceAll("`", "").toLowerCase());
  await tab.check();
  await tab.go("overview");
  await tab.main.locator("#backups", { hasText: "have been failing since" }).waitFor();

  bucket.recover();
  await tab.main.locator("#backup-problems").waitFor({ state: "detached" });
});

test("a destination that stalls for a minute is reported, and so is its recovery", realS3, async () => {
  await stall();
  await put("stalled");
  await until("the warning", async () => (await tab.text()).includes("have been failing since"));
  assert.doesNotMatch(await tab.text(), new RegExp(backedUp));

  bucket.recover();
  await tab.shows(backedUp);
  await check();
});

test("an overloaded destination is reported while the cluster is idle", realS3, async () => {
  bucket.replace = () => s3Error(503, "SlowDown");
  await tab.shows(/problems? found.*overloaded or unavailable/s);
  await assert.rejects(check());

  bucket.recover();
  await tab.shows(backedUp);
});

test("the commands of an answer work after the recovery code was replaced", async () => {
  /** @type {(status: any) => string} */
  const fileOf = ({ recovery }) => `${recovery.code.replace(":", "-")}.code`;
  const wanted = await backUp("wanted");
  const earlier = await status();
  writeFileSync(join(host.dir, fileOf(earlier)), firstCode);
  await host.holdfast("rotate", "backup", "--yes", "--code-out", "new.code");
  const later = await until("a full backup with the new code", async () => {
    const now = await status();
    return now.progress.base && now.progress.base !== earlier.progress.base && now;
  });
  await paste(host, `mv new.code ${fileOf(later)}`);

  await tab.go(`backups?at=${wanted}`);
  await tab.shows("Yes, you can restore");
  await tab.check();
  // A command without files asks for the code, which the variable answers.
  await paste(host, await tab.main.locator("#answer .command code").innerText(), { HOLDFAST_BACKUP_CODE: firstCode });
  assert.match(await paste(host, await tab.main.locator("#answer code", { hasText: "--drill" }).innerText()), /drill/);

  const restored = new Host("restored");
  const url = `https://${restored.address}`;
  const server = new Process([
    "server", "--data-dir", join(host.dir, "restored.data"), "--advertise-host", restored.address,
    "--listen-client", `${url}:12379`, "--listen-peer", `${url}:12380`, "--listen-public", `${url}:12378`,
  ], host.env);
  await server.expect(/ready to serve client requests/);
  restored.connections = host.connections;
  restored.clientURL = `${url}:12379`;
  assert.equal(atob((await restored.client("/v3/kv/range", { key: btoa("k") })).kvs[0].value), "wanted");
  await server.stop();
});

test("a console whose member is down names that member, and withdraws its verdicts", async () => {
  await tab.go("overview");
  await tab.shows("No problems found");

  await host.kill();
  const banner = tab.page.locator("#banner", { hasText: "not responding" });
  assert.match(await banner.innerText(), /^The member on this host is not responding/);
  await tab.shows("The current health of the cluster is unknown");
  assert.doesNotMatch(await tab.text(), /No problems found|[Rr]eachable|cluster is not responding/);
  await tab.check();

  await host.start();
  await tab.main.locator("#verdict[data-level=ok]:not([data-withdrawn])", { hasText: "No problems found" }).waitFor();
  await tab.shows(/m1\s+Leader\s+Reachable/);
});
