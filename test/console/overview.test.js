// Tests the Overview and Backups pages.

import assert from "node:assert/strict";
import { mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";

import { hostile, openUI, shutDown } from "./browser.js";
import { Host, startAgent, startEtcd, startServer, startThree } from "./clusters.js";
import { Process, environment, newDirectory, newHost, paste, until } from "./processes.js";

/** @import { Tab } from "./browser.js" */

after(shutDown);

/** @type {(tab: Tab) => Promise<string>} */
const equivalent = (tab) => tab.main.locator(".equivalent code").innerText();

/**
 * Clicks an entry of the navigation.
 * @param {Tab} tab
 * @param {string} name
 * @returns {Promise<void>}
 */
async function visit(tab, name) {
  await tab.page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name }).click();
  await tab.loaded();
}

/**
 * Asks whether a time can be restored.
 * @param {Tab} tab
 * @param {string} time
 * @returns {Promise<string>} the text of the question's card
 */
async function ask(tab, time) {
  await tab.main.getByLabel("Can I restore to this time?").fill(time);
  await tab.click("Check");
  await tab.main.locator("#question :is(.ov-answer, [role=alert])").waitFor();
  return (await tab.main.locator("#question").innerText()).replace(/\s+/g, " ");
}

describe("one member", () => {
  /** @type {Host} */
  let host;
  /** @type {Tab} */
  let tab;
  const destination = join(newDirectory(), hostile);
  let code = "";

  /** @type {(value: string) => Promise<unknown>} */
  const put = (value) => host.client("/v3/kv/put", { key: btoa("k"), value: btoa(value) });
  /** @type {() => Promise<any>} */
  const list = () => host.client("/holdfast/v1/backup/list");
  /** @type {() => string[]} */
  const logs = () => readdirSync(destination).filter((name) => name.endsWith(".log.age")).sort();

  /**
   * Writes a value, and waits until it is backed up.
   * @param {string} value
   * @returns {Promise<string>} a time at which the key had this value
   */
  async function backUp(value) {
    await put(value);
    const written = new Date();
    await until("the backup", async () => new Date((await host.client("/holdfast/v1/backup/schedule")).progress.covered) > new Date(+written + 1000));
    return written.toISOString();
  }

  before(async () => {
    host = await startServer();
    tab = await openUI(host);
  });
  after(async () => {
    await tab.close();
    await host.kill();
  });

  test("the overview shows the verdict of status, and its details", async () => {
    const [summary, detail] = (await paste(host, await equivalent(tab))).split("\n")[0].split("; ");
    assert.equal(summary, "no problems found");
    assert.ok((await tab.main.locator("#verdict").innerText()).toLowerCase().includes(detail));
    for (const text of ["No problems found", /m1\s+Leader\s+Reachable/, /0 entries\s+[\d.]+ [MGT]iB free/, /Member m1\s+Automatic/, "Built-in CAs", "no backup schedule", "No standby follows"]) {
      await tab.shows(text);
    }
    await tab.main.getByText(/^\d recommendations$/).click();
    await tab.main.locator(".ov-run", { hasText: "holdfast seal recovery create" }).getByRole("button").waitFor();
    assert.equal(await tab.page.locator("#problem-count .badge").count(), 0);
    await tab.check();
  });

  test("the charts follow the load, and survive a restart", async () => {
    const rate = tab.main.locator(".ov-chart", { hasText: "Requests per second" }).locator(".ov-legend strong").first();
    const busy = async () => (await put("load")) && parseFloat(await rate.innerText()) > 0;
    await until("a request rate", busy);
    await tab.shows(/Write latency\s*on m1\s*[\d.]+ m?s log sync/);
    await host.kill();
    await tab.page.locator("#banner", { hasText: "not responding" }).waitFor();
    await host.start();
    await until("a request rate after the restart", busy);
    await tab.page.locator("#banner:empty").waitFor({ state: "attached" });
    assert.doesNotMatch(await tab.main.locator("#charts").innerHTML(), /NaN|Inf|[ ,M]-\d/);
  });

  test("without a schedule, the backups page leads to one", async () => {
    await tab.click("Set up backups");
    await tab.shows("This cluster has no backup schedule");
    await tab.check();
    code = (await paste(host, await tab.main.locator(".ov-steps code").first().innerText())).trim();
    mkdirSync(destination, { recursive: true });
    await host.holdfast("backup", "schedule", destination, "--log-every", "1s");
    await tab.shows("Recent writes are backed up");
    await tab.shows(destination);
    await tab.shows(/Every second.*14 days/s);
    assert.match(await paste(host, await equivalent(tab)), /restorable from/);
  });

  test("the command of an answer restores the state at that time", async () => {
    const wanted = await backUp("wanted");
    await backUp("later");
    await until("the answer", async () => /Yes, you can restore to .* CES?T/.test(await ask(tab, wanted)));
    await tab.check();
    await paste(host, await tab.main.locator("#answer .command code").innerText(), { HOLDFAST_BACKUP_CODE: code });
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

  test("a time is read in the browser's time zone, and a refusal offers the nearest time", async () => {
    assert.match(await ask(tab, "14:32 yesterday"), /No, you cannot restore to .* 14:32:00 CES?T That is .* 1[23]:32:00 UTC.*before the oldest backup.*Nearest later time/);
    await tab.follow("#nearest a");
    await tab.shows("Yes, you can restore");
    assert.match(await ask(tab, "2025-10-26 02:30"), /occurred twice.*02:30:00\+02:00 or .*02:30:00\+01:00/);
    assert.match(await ask(tab, "2025-03-30 02:30"), /skipped by a daylight saving time/);
    assert.match(await ask(tab, "2999-01-01"), /in the future.*Nearest earlier time/);
    assert.match(await ask(tab, "1432"), /is a revision/);
    assert.match(await ask(tab, hostile), /Enter a time such as/);
    assert.equal(await tab.main.locator("#at").inputValue(), hostile);
  });

  test("a missing file is a gap, whatever the leader believes", async () => {
    const kept = logs();
    const lost = await backUp("lost");
    const files = logs().filter((name) => !kept.includes(name));
    await backUp("after");
    for (const name of files) rmSync(join(destination, name));
    writeFileSync(join(destination, `${hostile.replaceAll("/", "")}.backup`), "not a backup");
    await until("the gap", async () => (await list()).clusters[0].histories[0].gaps.length > 0);
    await until("the refusal", async () => /No, you cannot.*Nearest earlier time/.test(await ask(tab, lost)));
    await tab.shows("Files are missing or unusable");
    await tab.shows(hostile.replaceAll("/", ""));
    await tab.check();
    await visit(tab, "Overview");
    await tab.shows(/except for \d+ gap/);
  });

  test("a standby and a new CA appear on the overview", async () => {
    const [dir, url] = [newDirectory(), `https://${newHost()}`];
    const [cert, key, ca] = host.credentials();
    const standby = new Process([
      "standby", "run", "--name", "dr-site", "--endpoints", host.clientURL, "--data-dir", join(dir, "data"), "--cacert", ca, "--client-cert", cert, "--client-key", key,
      "--listen-client", `${url}:12379`, "--listen-peer", `${url}:12380`, "--listen-public", `${url}:12378`,
    ], environment(dir));
    await host.holdfast("ca", "create", "web");
    await visit(tab, "Overview");
    await tab.shows("CA web");
    await tab.shows("dr-site was seen following");
    await standby.stop();
  });

  test("a user without permissions sees the status, but not the CAs", async () => {
    const dir = join(newDirectory(), "x");
    await host.holdfast("access", "add", "x", "--etcd-ro", "/x/", "--out", dir);
    const limited = await openUI(host, "--endpoints", host.clientURL, "--client-cert", join(dir, "cert.pem"), "--client-key", join(dir, "key.pem"));
    await limited.shows("CAs: not shown, because you do not have permission");
    await limited.shows(/m1\s+Leader/);
    assert.match(await paste(host, await equivalent(limited)), /members/);
    await limited.close();
  });
});

test("the overview recovers from the loss of the leader, and shows the problem", async () => {
  const hosts = await startThree();
  const status = await hosts[0].client("/holdfast/v1/status");
  const leader = hosts.find((h) => status.members.some((/** @type {any} */ m) => m.leader && m.name === h.name));
  assert.ok(leader);
  const others = hosts.filter((h) => h !== leader);
  const tab = await openUI(leader, "--endpoints", [leader, ...others].map((h) => h.clientURL).join(","));
  await tab.shows("The cluster tolerates one more failure");
  await tab.shows(/Requests per second\s*on m\d/);
  await until("the disk of each member", async () => (await tab.main.locator("#members progress").count()) === 3);

  await leader.kill();
  await tab.shows("1 problem found");
  await tab.shows(new RegExp(`${leader.name} \\(\\w+\\) is unreachable.*holdfast token create`, "s"));
  await tab.shows(new RegExp(`(${others.map((h) => h.name).join("|")})\\s+Leader`));
  await tab.shows(new RegExp(`Requests per second\\s*on (${others.map((h) => h.name).join("|")})`));
  await tab.check();
  await visit(tab, "Backups");
  await tab.page.locator("#problem-count", { hasText: "1 problem" }).waitFor();

  await visit(tab, "Overview");
  await others[0].kill();
  await tab.main.locator("#verdict[data-level=bad]", { hasText: "No quorum" }).waitFor();
  await tab.close();
  await others[1].kill();
});

test("holdfast etcd shows its insecure settings, and helps a user who may not read the status", async () => {
  const host = await startEtcd();
  await host.kill();
  host.args = host.args.slice(0, host.args.indexOf("--initial-cluster")).map((arg) => (arg === "e1" ? hostile : arg));
  await host.start();
  await host.client("/v3/cluster/member/add", { peerURLs: [`http://${host.address}:1`], isLearner: true });
  const tab = await openUI(host);
  for (const text of [/\d insecure setting/, "The members use no certificates", "was added but has never started", `on ${hostile}`]) await tab.shows(text);
  await tab.check();

  await host.client("/v3/auth/user/add", { name: "root", password: "secret" });
  await host.client("/v3/auth/user/grant", { user: "root", role: "root" });
  await host.client("/v3/auth/enable", {});
  await tab.shows(/not shown, because you do not have permission.*holdfast ui --user/s);
  await tab.main.getByText("etcd keys", { exact: true }).waitFor();
  await tab.check();
  await tab.close();

  const root = await openUI(host, "--user", "root:secret");
  await root.shows(`${hostile} Leader`);
  await root.shows("Store size");
  await root.close();
  await host.kill();
});

test("a Consul server has an overview, and a client agent lists the servers", async () => {
  const server = await startAgent();
  const agent = await startAgent({ name: "a2", join: server });
  const limited = await openUI(agent);
  await limited.shows("requires an upgraded Consul server");
  await limited.shows(new RegExp(`${server.address}:18300\\s*Leader`));
  assert.match(await paste(agent, await equivalent(limited)), /leader/);
  await limited.check();
  await limited.close();

  const tab = await openUI(server);
  await tab.shows("No problems found");
  assert.match(await paste(server, await equivalent(tab)), /no problems found/);
  await tab.check();
  await tab.click("Set up backups");
  await tab.shows("This cluster has no backup schedule");
});
