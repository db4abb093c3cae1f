// Saves every page of the console in bin/screenshots, and prints how long each took to load.
// Usage: node screenshots.js demo|empty|down|large [SECTION]

import { copyFileSync, mkdirSync, readdirSync } from "node:fs";
import { fileURLToPath } from "node:url";

import { newTab, openUI, shutDown } from "./browser.js";
import { startServer, startThree } from "./clusters.js";
import { compareCost } from "./cost.js";
import { Process, environment, newDirectory } from "./processes.js";

/** @import { Tab } from "./browser.js" */
/** @import { Host } from "./clusters.js" */

/**
 * A file in scenes/.
 * @typedef {object} Section
 * @property {Record<string, (tab: Tab) => Promise<unknown>>} pages each opens a page, and returns
 *   false if the scene has no such page
 * @property {(host: Host) => Promise<void>} [large] stores a very large amount of data
 */

const [scene, only] = process.argv.slice(2);
/** @type {(name: string) => string} */
const path = (name) => fileURLToPath(new URL(name, import.meta.url));
const names = readdirSync(path("scenes")).filter((name) => !only || name === `${only}.js`);
/** @type {Section[]} */
const sections = await Promise.all(names.map((name) => import(`./scenes/${name}`)));

/**
 * The pages of the demo scene that the README shows.
 * @type {Record<string, string>}
 */
const published = { overview: "console.png", usage: "usage.png" };

/** @type {Host | undefined} */
let large;

/** @type {Record<string, () => Promise<Tab>>} */
const scenes = {
  async demo() {
    const demo = new Process(["demo"], environment(newDirectory()));
    const [link, base] = await demo.expect(/(http:\S+\/)#link=\w+(?=\n)/);
    const tab = await newTab(base);
    await tab.page.goto(link);
    await tab.loaded();
    return tab;
  },
  async empty() {
    return openUI(await startServer());
  },
  async down() {
    const [first, second] = await startThree();
    await first.kill();
    const tab = await openUI(second);
    await tab.shows(/not respond|did not answer|unreachable/i);
    return tab;
  },
  async large() {
    large = await startServer();
    for (const [i, section] of sections.entries()) {
      console.log(`storing the data of scenes/${names[i]}`);
      await section.large?.(large);
    }
    return openUI(large, "--write");
  },
};

if (!Object.hasOwn(scenes, scene)) throw new Error(`expected one of these scenes: ${Object.keys(scenes).join(", ")}`);
try {
  const tab = await scenes[scene]();
  mkdirSync(path("../../bin/screenshots"), { recursive: true });
  for (const [name, open] of sections.flatMap((section) => Object.entries(section.pages))) {
    const began = performance.now();
    if ((await open(tab)) === false) continue;
    const file = path(`../../bin/screenshots/${scene}-${name}`);
    console.log(`${file}.png: loaded in ${Math.round(performance.now() - began)} ms`);
    await tab.page.screenshot({ path: `${file}.png` });
    if (scene !== "demo") continue;
    if (Object.hasOwn(published, name)) copyFileSync(`${file}.png`, path(`../../docs/cluster/${published[name]}`));
    await tab.page.emulateMedia({ colorScheme: "dark" });
    await tab.page.screenshot({ path: `${file}-dark.png` });
    await tab.page.emulateMedia({ colorScheme: "light" });
  }
  await tab.close();
  if (large && !only) await compareCost(large);
} finally {
  await shutDown();
}
