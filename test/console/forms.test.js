// Tests that a form submits what the user saw, reports its outcome and keeps its draft.

import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { newTab, openUI, shutDown } from "./browser.js";
import { startThree } from "./clusters.js";
import { until } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/** @type {Host[]} */
let hosts;
/** @type {Host} the member that the console uses */
let host;
/** @type {Tab} */
let tab;

before(async () => {
  hosts = await startThree();
  [host] = hosts;
  await host.consul("PUT", "catalog/register", { Node: "n1", Address: "192.0.2.1" });
  tab = await openUI(host, "--write");
});
after(shutDown);

/** @type {(text: string) => string} */
const base64 = (text) => Buffer.from(text).toString("base64");

/** @type {(entry: object | undefined, value: string | null | undefined) => string | undefined} */
const decoded = (entry, value) => entry && Buffer.from(value ?? "", "base64").toString();

/**
 * Direct access to a store, by the path of its pages.
 * @type {Record<string, {put: (key: string, value: string) => Promise<any>, get: (key: string) => Promise<string | undefined>}>}
 */
const stores = {
  keys: {
    put: (key, value) => host.client("/v3/kv/put", { key: base64(key), value: base64(value) }),
    get: (key) => host.client("/v3/kv/range", { key: base64(key) }).then(({ kvs }) => decoded(kvs?.[0], kvs?.[0].value)),
  },
  kv: {
    put: (key, value) => host.consul("PUT", `kv/${key}`, value),
    get: (key) => host.consul("GET", `kv/${key}`).then((found) => decoded(found?.[0], found?.[0].Value)),
  },
};

/** @type {(of: Tab) => import("playwright-core").Locator} */
const valueField = (of) => of.main.locator("textarea");

/** @returns {Promise<Tab>} another browser with the session of tab, and with its own connections */
async function anotherTab() {
  return newTab(tab.base, { storageState: await tab.page.context().storageState() });
}

/**
 * Holds back the next matching request of a tab, or its reply.
 * @param {Tab} on
 * @param {"request" | "reply"} what
 * @param {RegExp} pattern matches a method and a URL
 * @returns {Promise<{held: Promise<string>, release: () => void}>} held yields the request's route
 */
async function hold(on, what, pattern) {
  const held = Promise.withResolvers();
  const released = Promise.withResolvers();
  await on.page.route("**", async function handle(route) {
    const request = route.request();
    if (!pattern.test(`${request.method()} ${request.url()}`)) return route.fallback();
    const response = what === "reply" ? await route.fetch() : undefined;
    held.resolve(`${request.method()} ${new URL(request.url()).pathname}`);
    await released.promise;
    await (response ? route.fulfill({ response }) : route.continue());
    await on.page.unroute("**", handle);
  });
  return { held: held.promise, release: () => released.resolve(undefined) };
}

/** @type {(on: Tab) => Promise<void>} clicks the button that submits the change, even if it is disabled */
const press = (on) => on.main.locator("form[method=post] button.primary").evaluate((button) => /** @type {HTMLElement} */ (button).click());

/** @type {(on: Tab) => Promise<void>} goes to another page, and agrees to any question about that */
async function leave(on) {
  /** @type {(dialog: import("playwright-core").Dialog) => Promise<void>} */
  const agree = (dialog) => dialog.accept();
  on.page.on("dialog", agree);
  await on.page.locator(".sidebar").getByRole("link", { name: "Nodes" }).click();
  await on.shows("192.0.2.1");
  on.page.off("dialog", agree);
}

/** @type {(on: Tab) => import("playwright-core").Locator} the report of a change whose page was left */
const report = (on) => on.page.locator("#outcomes .note");

/**
 * @param {string} name
 * @returns {Promise<{page: string, reasons: () => Promise<string[]>}>} reasons has those of the revoked certificates
 */
async function issue(name) {
  await host.holdfast("cert", "issue", "client", "--name", name, "--out", name);
  const { serialNumber } = new X509Certificate(readFileSync(join(host.dir, name, "cert.pem")));
  const reasons = async () => {
    const lines = (await host.holdfast("cert", "list", "client", "--name", name, "--status", "revoked")).split("\n");
    return lines.flatMap((line) => line.match(/unspecified|superseded|keyCompromise/) ?? []);
  };
  return { page: `certificates/revoke?ca=client&serial=${serialNumber.toLowerCase()}`, reasons };
}

/**
 * One use of a form.
 * @typedef {object} Use
 * @property {string} page
 * @property {(on: Tab) => Promise<unknown>} [fill]
 * @property {boolean} [draft] whether fill types the text "mine"
 * @property {() => Promise<boolean>} applied whether the form's change has happened
 * @property {() => Promise<unknown>} interfere makes the change of a second writer
 * @property {() => Promise<boolean>} [survived] whether that change is intact; by default, !applied
 */

/** @typedef {(name: string) => Promise<Use>} Form prepares a use on objects with a new name */

/**
 * @param {string} path
 * @param {string} key
 * @param {string | undefined} wanted its value after the change
 * @returns {Pick<Use, "applied" | "interfere" | "survived">}
 */
function changesKey(path, key, wanted) {
  const { get, put } = stores[path];
  return { applied: async () => (await get(key)) === wanted, interfere: () => put(key, "theirs"), survived: async () => (await get(key)) === "theirs" };
}

/** @type {(path: string) => Form} */
const create = (path) => async (key) => {
  return { page: `${path}/new?prefix=${key}`, draft: true, fill: (on) => valueField(on).fill("mine"), ...changesKey(path, key, "mine") };
};

/** @type {(path: string) => Form} */
const edit = (path) => async (key) => {
  await stores[path].put(key, "old");
  return { ...(await create(path)(key)), page: `${path}/edit?key=${key}` };
};

/** @type {(path: string) => Form} */
const remove = (path) => async (key) => {
  await stores[path].put(key, "old");
  return { page: `${path}/delete?key=${key}`, ...changesKey(path, key, undefined) };
};

/** @type {(path: string) => Form} */
const removeFolder = (path) => async (name) => {
  await stores[path].put(`${name}/a`, "old");
  return { page: `${path}/folder/delete?prefix=${name}/`, ...changesKey(path, `${name}/a`, undefined) };
};

/** @type {Form} */
async function restore(key) {
  const { header } = await stores.keys.put(key, "first");
  await stores.keys.put(key, "second");
  return { page: `keys/restore?key=${key}&rev=${header.revision}`, ...changesKey("keys", key, "first") };
}

/** @type {(path: string) => Form} */
const undelete = (path) => async (key) => {
  await stores[path].put(key, "last");
  await (path === "kv" ? host.consul("DELETE", `kv/${key}`) : host.client("/v3/kv/deleterange", { key: base64(key) }));
  return { page: `${path}/undelete?key=${key}`, ...changesKey(path, key, "last") };
};

/** @type {Form} */
async function destroySession(name) {
  const { ID } = await host.consul("PUT", "session/create", { Node: "n1", NodeChecks: [], Behavior: "delete" });
  return {
    page: `locks/session/destroy?id=${ID}`,
    applied: async () => (await host.consul("GET", `session/info/${ID}`)).length === 0,
    interfere: () => host.consul("PUT", `kv/${name}?acquire=${ID}`, "theirs"),
  };
}

/** @type {Form} */
async function revokeLease(name) {
  const { ID } = await host.client("/v3/lease/grant", { TTL: 3600 });
  return {
    page: `locks/lease/revoke?id=${BigInt(ID).toString(16)}`,
    applied: async () => (await host.client("/v3/lease/timetolive", { ID })).TTL === "-1",
    interfere: () => host.client("/v3/kv/put", { key: base64(name), value: base64("theirs"), lease: ID }),
  };
}

/** @type {Form} */
async function revokeCertificate(name) {
  const { page, reasons } = await issue(name);
  return { page, applied: async () => (await reasons()).length > 0, interfere: () => host.holdfast("cert", "renew", name) };
}

/** @type {Form} */
async function revokeToken() {
  const tokens = async () => [...(await host.holdfast("credential", "list")).matchAll(/join-token\/\S+/g)].map(([id]) => id);
  const earlier = await tokens();
  await host.holdfast("token", "create");
  const id = (await tokens()).find((token) => !earlier.includes(token)) ?? "";
  const applied = async () => !(await tokens()).includes(id);
  return { page: `access/tokens/revoke?kind=join-token&id=${id}`, applied, interfere: () => host.holdfast("credential", "revoke", id), survived: applied };
}

/**
 * The forms of each route. A Go test in internal/console fails if a route is missing.
 * @type {Record<string, Form[]>}
 */
const forms = {
  "POST /keys/edit": [create("keys"), edit("keys")],
  "POST /kv/edit": [create("kv"), edit("kv")],
  "POST /keys/delete": [remove("keys")],
  "POST /kv/delete": [remove("kv")],
  "POST /keys/folder/delete": [removeFolder("keys")],
  "POST /kv/folder/delete": [removeFolder("kv")],
  "POST /keys/restore": [restore],
  "POST /kv/restore": [], // Consul KV has no history, so no page offers this form.
  "POST /keys/undelete": [undelete("keys")],
  "POST /kv/undelete": [undelete("kv")],
  "POST /locks/session/destroy": [destroySession],
  "POST /locks/lease/revoke": [revokeLease],
  "POST /certificates/revoke": [revokeCertificate],
  "POST /access/tokens/revoke": [revokeToken],
};

const rows = Object.entries(forms).flatMap(([route, list]) => list.map((form, i) => ({ route, form, title: i ? `${route} (${i + 1})` : route })));
let uses = 0;

/**
 * Opens a form, and fills it in.
 * @param {Tab} on
 * @param {Form} form
 * @returns {Promise<Use>}
 */
async function open(on, form) {
  const use = await form(`use-${++uses}`);
  await on.go(use.page);
  await use.fill?.(on);
  return use;
}

/**
 * Runs a test in its own tab, so that a draft cannot keep the next test from navigating.
 * @param {string} title
 * @param {(on: Tab) => Promise<void>} body
 */
function testInTab(title, body) {
  test(title, async (t) => {
    const on = await anotherTab();
    t.after(() => on.close());
    await body(on);
  });
}

for (const { route, form, title } of rows) {
  testInTab(`${title}: a delayed reply and a second writer are reported after the user has left`, async (on) => {
    const alone = await open(on, form);
    let posts = 0;
    on.page.on("request", (request) => (posts += Number(request.method() === "POST")));
    const reply = await hold(on, "reply", /^POST/);
    await press(on);
    await press(on);
    assert.equal(await reply.held, route);
    await leave(on);
    reply.release();
    assert.match(await report(on).innerText(), /^(Saved|Deleted|Restored|Destroyed|Revoked) /);
    assert.match(on.page.url(), /nodes$/);
    assert.equal(posts, 1);
    assert.ok(await alone.applied());
    await report(on).getByRole("button", { name: "Dismiss" }).click();

    // The second writer comes after the click, because some pages show its change within seconds.
    const contested = await open(on, form);
    const request = await hold(on, "request", /^POST/);
    await press(on);
    await request.held;
    await contested.interfere();
    await leave(on);
    request.release();
    assert.match(await report(on).innerText(), /^(Not applied|The request was rejected|Not found):/);
    assert.ok(contested.survived ? await contested.survived() : !(await contested.applied()));
    if (contested.draft) {
      await report(on).getByRole("button", { name: "Show my text" }).click();
      await on.shows(/Not saved|already exists/);
      assert.equal(await valueField(on).inputValue(), "mine");
    }
    assert.deepEqual(on.faults, []);
  });
}

testInTab("a conflict is reported on the next page, and leads back to the question", async (on) => {
  const use = await open(on, remove("keys"));
  await use.interfere();
  const reply = await hold(on, "reply", /^POST/);
  await press(on);
  await reply.held;
  await leave(on);
  reply.release();
  await on.page.getByText(/Not applied|Not deleted|failed/).waitFor();
  await on.check();
  await on.page.getByRole("button", { name: "Show", exact: true }).click();
  await on.shows(/Not deleted[^]*theirs/);
  await on.click("Delete the key");
  assert.ok(await use.applied());
});

testInTab("a reload during a save asks first, and then reports that the result is unknown", async (on) => {
  await open(on, remove("keys"));
  const reply = await hold(on, "reply", /^POST/);
  await on.main.getByRole("button", { name: "Delete the key" }).click();
  await reply.held;
  await on.answer("accept", () => on.page.reload());
  assert.match(await report(on).innerText(), /^The result of “Delete the key” .* is unknown/);
});

testInTab("a save whose reply is lost keeps its draft, and can be repeated", async (on) => {
  await open(on, create("keys"));
  await on.page.route("**/edit*", (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await on.click("Create");
  await on.shows("The change may have been applied");
  await on.act("Create", "already has this value");
});

for (const [path, store] of Object.entries(stores)) {
  testInTab(`${path}: the editor of a secret keeps the version that its page names`, async (on) => {
    await store.put("db/password", "first");
    await on.go(`${path}/edit?key=db/password`);
    await store.put("db/password", "second");
    await on.click("Replace unseen");
    await valueField(on).fill("mine");
    await on.click("Save");
    assert.equal(await store.get("db/password"), "second");
    await on.shows("Not saved");
    await on.click("Replace with my text");
    assert.equal(await store.get("db/password"), "mine");

    await on.click("Edit");
    await store.put("db/password", "third");
    await on.click("Reveal and edit");
    assert.equal(await valueField(on).count(), 0);
    await on.click("Edit the current version");
    await on.click("Reveal and edit");
    assert.equal(await valueField(on).inputValue(), "third");
  });

  testInTab(`${path}: the name of a new key continues its folder, and can be changed if it is taken`, async (on) => {
    await store.put("shop/timeout", "theirs");
    await on.go(`${path}/new?prefix=shop/`);
    await on.page.keyboard.type("timeout");
    assert.equal(await on.main.getByLabel("Name").inputValue(), "shop/timeout");
    await valueField(on).fill("mine");
    await on.click("Create");
    await on.shows("already exists");
    await on.main.getByLabel("Name").fill("shop/timeout2");
    await on.click("Create");
    assert.deepEqual([await store.get("shop/timeout"), await store.get("shop/timeout2")], ["theirs", "mine"]);
  });
}

testInTab("another encoding converts the text in the field", async (on) => {
  const mixed = "\ufeffä\r\nb\n";
  for (const [value, encodings, saved] of /** @type {[string, string[], string][]} */ ([
    [mixed, ["lf"], "\ufeffä\nb\n"],
    [mixed, ["lf", "base64"], mixed],
    ["true", ["base64"], "true"],
    ["a\r\nb", ["base64"], "a\r\nb"],
    ["\x00\x01", ["lf"], "\x00\x01"],
  ])) {
    await stores.keys.put("encoded", value);
    await on.go("keys/edit?key=encoded");
    for (const encoding of encodings) await on.main.getByRole("combobox").selectOption(encoding);
    if (saved !== value) assert.match(await valueField(on).inputValue(), /b\n/);
    if (saved !== value) await on.shows("Saving changes all line endings to LF");
    await on.act("Save", "Saved encoded.");
    assert.equal(await stores.keys.get("encoded"), saved);
  }
});

testInTab("the draft of a secret survives a new sign-in", async (on) => {
  await stores.keys.put("api/token", "old");
  for (const button of ["Reveal and edit", "Replace unseen"]) {
    await on.go("keys/edit?key=api/token");
    await on.click(button);
    await valueField(on).fill(button);
    await on.page.evaluate(() => dispatchEvent(new StorageEvent("storage", { key: "holdfast-session" })));
    await on.loaded();
    assert.equal(await valueField(on).inputValue(), button);
    await on.click("Save");
    assert.equal(await stores.keys.get("api/token"), button);
  }
});

testInTab("an empty field erases a secret only after a question", async (on) => {
  await stores.keys.put("api/token", "old");
  await on.go("keys/edit?key=api/token");
  await on.click("Replace unseen");
  assert.match(await on.answer("dismiss", () => on.click("Save")), /erases the secret/);
  assert.equal(await stores.keys.get("api/token"), "old");
  await on.answer("accept", () => on.click("Save"));
  assert.equal(await stores.keys.get("api/token"), "");
});

testInTab("a save above a quota says that a quota is used up", async (on) => {
  await host.holdfast("quota", "set", "small/", "1KiB");
  await on.go("keys/new?prefix=small/a");
  await valueField(on).fill("x".repeat(4000));
  await on.click("Create");
  await on.shows("The quota of a prefix or of the whole store is used up");
});

testInTab("a certificate is revoked only for the reason on screen", async (on) => {
  const { page, reasons } = await issue("laptop");
  await host.holdfast("cert", "renew", "laptop");
  await on.go(page);
  let posts = 0;
  on.page.on("request", (request) => (posts += Number(request.method() === "POST")));
  const preview = await hold(on, "reply", /^GET.*reason=superseded/);
  await on.main.getByLabel("Reason").selectOption("superseded");
  await press(on);
  await Promise.race([preview.held, on.shows("certificates are revoked")]);
  assert.equal(posts, 0);
  await press(on);
  assert.ok(await on.main.getByRole("button", { name: /^Revoke/ }).isDisabled());
  preview.release();
  await on.click("Revoke 1 certificate");
  await on.shows("Reason: superseded");
  assert.deepEqual([posts, await reasons()], [1, ["superseded"]]);
});

// The remaining tests leave the second member stopped.

/** @type {(of: Host) => Promise<{header: {member_id: string}, leader: string}>} */
const statusOf = (of) => of.client("/v3/maintenance/status", {});

test("every form reports its true outcome if the leader changes during the save", async (t) => {
  const saves = [];
  for (const { form, title } of rows) {
    const on = await anotherTab();
    t.after(() => on.close());
    const use = await open(on, form);
    const request = await hold(on, "request", /^POST/);
    const response = on.page.waitForResponse((r) => r.request().method() === "POST", { timeout: 0 });
    await press(on);
    await request.held;
    saves.push({ title, on, use, request, response });
  }

  // The console's member forwards the requests to a leader that never answers them.
  const doomed = (await statusOf(hosts[1])).header.member_id;
  await until("the second member to lead", async () => {
    await Promise.any(hosts.map((h) => h.client("/v3/maintenance/transfer-leadership", { targetID: doomed })));
    return (await statusOf(host)).leader === doomed;
  });
  hosts[1].process?.child.kill("SIGSTOP");
  for (const { request } of saves) request.release();
  await until("another leader", async () => ![doomed, undefined].includes((await statusOf(host)).leader));
  await hosts[1].kill();

  for (const { title, on, use, response } of saves) {
    const { redirect, notice } = await (await response).json();
    await on.loaded();
    if (redirect && !/not confirmed/.test(notice)) {
      assert.ok(await use.applied(), title);
    } else if (redirect) {
      await on.shows((await use.applied()) ? "is revoked" : "is not revoked");
    } else {
      await on.shows("The result is unknown");
      if (use.draft) assert.equal(await valueField(on).inputValue(), "mine", title);
      await until(`a repetition of ${title}`, async () => (await use.applied()) || press(on));
    }
  }
});

testInTab("with a member down, revoking the certificate of another member takes force", async (on) => {
  await hosts[1].kill();
  await until("a leader", () => stores.keys.put("quorum", "before"));
  await on.go("certificates?ca=member");
  await on.follow("tbody tr:has(td:text-is('peer')):has-text('m3') a");
  await on.click("Revoke…");
  assert.match(await on.text(), /This breaks quorum.*m2/);

  const force = on.main.getByRole("checkbox", { name: "--force" });
  await on.click("Revoke 1 certificate");
  assert.ok(await force.evaluate((box) => box.matches(":invalid")));
  await force.evaluate((box) => box.removeAttribute("required"));
  await on.click("Revoke 1 certificate");
  await on.shows("The request was rejected");
  assert.doesNotMatch(await host.holdfast("cert", "list", "member"), /revoked/);
  await stores.keys.put("quorum", "after");
});
