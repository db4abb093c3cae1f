// Certificates and CAs: expiry, renewals, connections, revocation and rotation.

import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { connect } from "node:tls";

import { hostile, openUI, shutDown } from "./browser.js";
import { startEtcd, startServer } from "./clusters.js";
import { importCA } from "./scenes/certificates.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** The part of hostile that a subject on the command line accepts. */
const hostileName = hostile.slice(0, hostile.indexOf("</"));

/** @type {Host} */
let host;
/** @type {Tab} */
let tab;

before(async () => {
  host = await startServer({ consul: false });
  await Promise.all([
    host.holdfast("ca", "create", "web"),
    host.holdfast("ca", "create", "pending", "--mode", "external", "--subject", `/CN=${hostileName}`),
    importCA(host, "old", [
      { name: hostile, days: 2, hosts: [hostile, "b.example.com"] },
      { name: "moved.example.com", days: 4 },
      { name: "moved.example.com", days: 80 },
      { name: "later.example.com", days: 20 },
      { name: "gone.example.com", days: -3 },
      { name: "lost.example.com", days: 5, revoked: true },
      ...Array.from({ length: 110 }, (_, i) => ({ name: `bulk-${i}.example.com`, days: 100 + i })),
    ]),
  ]);
  tab = await openUI(host, "--write");
});
after(shutDown);

/**
 * @param {string} title of a link in the navigation
 * @param {Tab} on
 * @returns {Promise<void>}
 */
async function visit(title, on = tab) {
  await on.page.locator(".sidebar").getByRole("link", { name: title, exact: true }).click();
  await on.loaded();
}

/** @type {(within?: string) => Promise<string[]>} the text of each row */
const rows = async (within = "") => (await tab.main.locator(`${within} tbody tr`).allInnerTexts()).map((row) => row.replace(/\s+/g, " "));

/** @type {(dir: string) => string} the serial number of the certificate in a directory of the host */
const serialIn = (dir) => new X509Certificate(readFileSync(join(host.dir, dir, "cert.pem"))).serialNumber.toLowerCase().replace(/^0+/, "");

/** @type {(dir: string) => Promise<Tab>} opens a writable console with the certificate in a directory */
const openAs = (dir) => openUI(host, "--write", "--client-cert", join(dir, "cert.pem"), "--client-key", join(dir, "key.pem"));

/** @type {() => Promise<string>} runs the last command on the page, which must need no quotes */
const runCommand = async () => host.holdfast(...(await tab.main.locator(".command code").last().innerText()).split(" ").slice(1));

/**
 * @param {string} text
 * @param {string} summary what the page says when the results have arrived
 * @returns {Promise<void>}
 */
async function search(text, summary) {
  await tab.main.getByRole("searchbox").fill(text);
  await tab.page.waitForURL((url) => url.searchParams.get("q") === text);
  await tab.loaded();
  await tab.shows(summary);
}

test("the list tells which certificates of this week need action", async () => {
  await visit("Certificates");
  await tab.shows("2 certificates expire within 7 days. 1 is not renewed.");
  await tab.click("This week 2");
  const [first, second, ...rest] = await rows();
  assert.ok(first.includes(hostile) && first.includes("Not renewed"), first);
  assert.match(second, /^moved.example.com in 4 days Replaced old/);
  assert.deepEqual(rest, []);
  assert.equal((await runCommand()).trim().split("\n").length, 1 + 2);
  await tab.check();
  await tab.click("1 is not renewed");
  assert.equal((await rows()).length, 1);
  await tab.click(hostile);
  await tab.shows("This certificate has no successor");
  await tab.shows("Imported with its CA");
  await tab.check();
});

test("windows, the CA filter, pages and search", async () => {
  await visit("Certificates");
  await tab.click("Expired 1");
  assert.match((await rows())[0], /^gone.example.com .* ago Expired, not renewed/);
  await tab.click("Revoked 1");
  assert.match(await runCommand(), /^CA .*\nold .*lost.example.com.*\n$/);
  await tab.main.getByLabel("CA", { exact: true }).selectOption("old");
  await tab.shows("certificates of old expire");
  await tab.click("All 116");
  await tab.shows("100 of 116 certificates");
  await tab.click("Next page");
  assert.match((await rows()).at(-1) ?? "", /^gone.example.com/);
  await search("BULK-10", "11 matches");
  await search((await rows())[0].split(" ").at(-1) ?? "", "1 match");
  await search(hostile, "1 match");
  await search("nothing", "No certificates match");
});

test("the overview's part lists the next five certificates that are not renewed", async () => {
  await tab.go("certificates/expiring");
  const names = await tab.main.locator("tbody a").allInnerTexts();
  assert.deepEqual(names, [hostile, "later.example.com", "moved.example.com", "bulk-0.example.com", "bulk-1.example.com"]);
});

test("CAs form a tree, and each has a page", async () => {
  await visit("CAs");
  const names = await tab.main.locator("#ca-tree tbody a").allInnerTexts();
  assert.deepEqual(names, ["root", "admin", "agent", "client", "kms", "member", "services", "web", "old", "pending"]);
  assert.equal(await tab.main.locator(".ca-child").count(), 6);
  await tab.check();
  await tab.click("pending");
  await tab.shows("holdfast ca accept pending");
  await tab.shows(hostileName);
  await tab.click("CAs");
  await search("web", "services");
  assert.equal((await rows()).length, 2);
  await tab.click("web");
  await tab.shows(/Lifetime\s*90d, at most 825d/);
  assert.match(await runCommand(), /web \(internal\)/);
  await tab.check();
});

test("the preview warns of the last admin, the console's certificate and quorum", async () => {
  await tab.go("certificates?ca=admin");
  await tab.follow("tbody a");
  await tab.click("Revoke…");
  await tab.shows("No valid admin certificate would remain");
  await tab.shows("This console uses one of these certificates");
  await tab.check();
  await tab.main.getByRole("checkbox").evaluate((box) => box.removeAttribute("required"));
  await tab.click(/^Revoke \d/);
  await tab.shows("Cannot revoke the last valid admin certificate");
  await tab.go("certificates?ca=member");
  await tab.follow("tbody tr:has(td:text-is('peer')) a");
  await tab.click("Revoke…");
  await tab.shows("This breaks quorum");
});

test("revoking shows the renewals and connections, cuts them, and checks the result", async () => {
  await host.holdfast("cert", "issue", "client", "--name", "laptop", "--out", "laptop");
  const first = serialIn("laptop");
  await host.holdfast("cert", "renew", "laptop");
  const [cert, key, ca] = ["cert", "key", "ca"].map((name) => readFileSync(join(host.dir, "laptop", `${name}.pem`)));
  const socket = connect({ host: host.address, port: 12379, cert, key, ca, ALPNProtocols: ["http/1.1"] }).on("error", () => {});
  socket.write("GET /holdfast/v1/access/self HTTP/1.1\r\nHost: member\r\n\r\n");
  await once(socket, "data");

  await visit("Certificates");
  await tab.click("Connections");
  await search("laptop", "laptop");
  assert.equal((await rows()).length, 1);
  await tab.check();
  await tab.click("laptop");
  assert.equal((await rows("#cert-connections")).length, 1);
  await tab.click(first.slice(0, 10));
  await tab.shows("Its holder has renewed it");
  assert.equal((await rows("#cert-chain")).length, 2);

  await tab.click("Revoke…");
  await tab.shows("This revokes 2 certificates and closes 1 connection.");
  await tab.main.getByLabel("Reason").selectOption("superseded");
  await tab.shows("This revokes 1 certificate.");
  await tab.main.getByLabel("Reason").selectOption("keyCompromise");
  await tab.shows("This revokes 2 certificates");
  await host.holdfast("cert", "renew", "laptop", "--new-key");
  await tab.click("Revoke 2 certificates");
  await tab.shows("so nothing was revoked");
  assert.doesNotMatch(await host.holdfast("cert", "list", "client"), /revoked/);

  await tab.page.reload();
  await tab.click("Revoke 3 certificates");
  await tab.shows("3 certificates are revoked, and no connection to a member remains.");
  assert.equal((await runCommand()).match(/keyCompromise/g)?.length, 3);
  await tab.check();
});

test("a console that revokes its own certificate says that it cannot check", async () => {
  await host.holdfast("cert", "issue", "admin", "--name", "second", "--out", "second");
  const own = await openAs("second");
  await own.go(`certificates/revoke?ca=admin&serial=${serialIn("second")}`);
  await own.click("Revoke 1 certificate");
  await own.shows("The result is unknown");
  assert.match(await host.holdfast("cert", "list", "admin", "--status", "revoked"), /second/);
  await own.close();
});

test("without --write or without permission, nothing can be revoked", async () => {
  await Promise.all([
    host.holdfast("access", "add", "app", "--etcd-ro", "/app/", "--out", "app"),
    host.holdfast("access", "add", "auditor", "--role", "auditor", "--out", "auditor"),
  ]);
  const [reader, app, auditor] = await Promise.all([openUI(host), openAs("app"), openAs("auditor")]);
  await visit("Certificates", reader);
  await reader.click("later.example.com");
  await reader.click("Preview revocation");
  await reader.shows("This console is read-only");
  await reader.shows("holdfast cert revoke old");
  const preview = reader.page.url().slice(reader.base.length);
  await auditor.go(preview);
  await auditor.shows("You do not have permission to revoke");
  for (const other of [reader, auditor]) assert.equal(await other.main.locator("form[method=post]").count(), 0);
  for (const path of ["certificates", "authorities"]) {
    await app.go(path);
    await app.shows("You do not have permission");
  }
  await Promise.all([reader, app, auditor].map((other) => other.close()));
});

test("the console follows a rotation of the cluster CA through all phases", async () => {
  await host.holdfast("cert", "issue", "client", "--name", "straggler", "--out", "straggler");
  await host.holdfast("rotate", "ca");
  await visit("CAs");
  await tab.shows("Rotation of the cluster root and its issuers");
  await tab.shows("holdfast rotate ca --apply");
  await tab.check();
  await host.holdfast("rotate", "ca", "--apply");
  await tab.shows("client.0");
  await tab.shows("holdfast rotate ca --finish");
  await tab.click("List the certificates that are not renewed");
  await tab.shows("CN=straggler");
  await tab.click("CAs");
  await host.holdfast("rotate", "ca", "--finish");
  await tab.shows("No rotation is in progress");
  await visit("Certificates");
  await search("straggler", "CA retired, not renewed");
  await tab.click("straggler");
  await tab.click("Revoke…");
  await tab.click("Revoke 1 certificate");
  await tab.shows("1 certificate is revoked");
});

test("a rotation of the services root leads to the CAs below it", async () => {
  await host.holdfast("ca", "create", "below", "--mode", "internal");
  await host.holdfast("rotate", "ca", "services");
  await visit("CAs");
  await tab.shows("holdfast rotate ca below");
  assert.doesNotMatch(await tab.main.innerText(), /--finish/);
});

test("under holdfast etcd, the pages say that there is no CA", async () => {
  const etcd = await openUI(await startEtcd());
  for (const title of ["CAs", "Certificates"]) {
    await visit(title, etcd);
    await etcd.shows("This cluster has no built-in certificate authority");
  }
});
