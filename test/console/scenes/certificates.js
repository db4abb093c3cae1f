// The pages of certificates and CAs, and a CA of another tool to fill them with.

import { generateKeyPairSync, randomBytes, sign } from "node:crypto";

/** @import { Tab } from "../browser.js" */
/** @import { Host } from "../clusters.js" */

/**
 * @param {Tab} tab
 * @param {string} path
 * @returns {Promise<void>}
 */
async function open(tab, path) {
  await tab.go(path);
  await tab.main.locator("[data-state=indexing]").waitFor({ state: "detached" });
}

/**
 * @param {Tab} tab
 * @returns {Promise<boolean>}
 */
async function openCertificate(tab) {
  await open(tab, "certificates");
  return tab.follow("tbody a");
}

/** @type {Record<string, (tab: Tab) => Promise<unknown>>} */
export const pages = {
  certificates: (tab) => open(tab, "certificates"),
  "certificates-week": (tab) => open(tab, "certificates?window=week"),
  "certificates-search": (tab) => open(tab, "certificates?window=all&q=api"),
  certificate: openCertificate,
  "certificate-revoke": async (tab) => (await openCertificate(tab)) && tab.follow("a[href^='certificates/revoke']"),
  connections: (tab) => tab.go("certificates/connections"),
  authorities: (tab) => tab.go("authorities"),
  async authority(tab) {
    await tab.go("authorities");
    return tab.follow("#ca-tree tbody tr:last-child a");
  },
};

/**
 * @param {number} tag
 * @param {...(Buffer | string)} parts strings are encoded in UTF-8
 * @returns {Buffer} a DER element
 */
function der(tag, ...parts) {
  const body = Buffer.concat(parts.map((part) => Buffer.from(part)));
  const n = body.length;
  return Buffer.concat([Buffer.from([tag, ...(n < 128 ? [n] : n < 256 ? [0x81, n] : [0x82, n >> 8, n & 255])]), body]);
}

/** @type {(text: string) => Buffer} */
const hex = (text) => Buffer.from(text, "hex");
/** @type {(...parts: Buffer[]) => Buffer} */
const sequence = (...parts) => der(0x30, ...parts);
/** @type {(commonName: string) => Buffer} */
const subject = (commonName) => sequence(der(0x31, sequence(hex("0603550403"), der(0x0c, commonName))));
/** @type {(id: string, value: Buffer) => Buffer} id is the last byte of an OID below 2.5.29 */
const extension = (id, value) => sequence(hex(`0603551d${id}`), der(0x04, value));
/** @type {(days: number) => Date} */
const inDays = (days) => new Date(Date.now() + days * 86_400_000);
/** @type {(days: number) => Buffer} */
const time = (days) => {
  const text = inDays(days).toISOString().replace(/[-:T]|\.\d+/g, "");
  return text < "2050" ? der(0x17, text.slice(2)) : der(0x18, text);
};

/**
 * A server certificate that is valid for 90 days, or until it expires if that is later.
 * @typedef {object} Issued
 * @property {string} name the common name
 * @property {number} days until it expires
 * @property {string[]} [hosts]
 * @property {boolean} [revoked]
 */

/**
 * Imports a new CA with the requests of `holdfast ca import`. Unlike issuing, an import stores 500
 * certificates per request, and accepts certificates that have expired.
 * @param {Host} host
 * @param {string} name
 * @param {Issued[]} issued
 * @returns {Promise<void>}
 */
export async function importCA(host, name, issued) {
  const [own, leaf] = [0, 1].map(() => generateKeyPairSync("ec", { namedCurve: "P-256" }));
  const [ownKey, leafKey] = [own, leaf].map((pair) => pair.publicKey.export({ type: "spki", format: "der" }));
  const algorithm = sequence(hex("06082a8648ce3d040302"));
  /** @type {(commonName: string, key: Buffer, days: number, extensions: Buffer[]) => {serial: string, der: string}} */
  const certify = (commonName, key, days, extensions) => {
    const serial = (0x10 + (randomBytes(1)[0] % 0x70)).toString(16) + randomBytes(15).toString("hex");
    const signed = sequence(
      hex("a003020102"), der(0x02, hex(serial)), algorithm, subject(`${name} CA`), sequence(time(Math.min(days - 90, -1)), time(days)),
      subject(commonName), key, der(0xa3, sequence(...extensions)),
    );
    return { serial, der: sequence(signed, algorithm, der(0x03, hex("00"), sign("sha256", signed, own.privateKey))).toString("base64") };
  };
  const root = certify(`${name} CA`, ownKey, 3000, [
    sequence(hex("0603551d130101ff"), der(0x04, hex("30030101ff"))), extension("0f", hex("03020106")), extension("0e", der(0x04, randomBytes(20))),
  ]);
  const authority = {
    chain: `-----BEGIN CERTIFICATE-----\n${root.der}\n-----END CERTIFICATE-----\n`, key: own.privateKey.export({ type: "pkcs8", format: "pem" }),
    policy: { sans: ["dns:**.example.com"], keys: ["p256"], "min-rsa-bits": 2048, "min-hash": "sha256", life: "90d", "max-life": "825d", profiles: ["server"], subject: { commonName: "supplied" } },
  };
  const path = `/holdfast/v1/ca/authorities/${name}/import`;
  const { id } = await host.client(path, { authority, records: issued.length });
  for (let from = 0; from < issued.length; from += 500) {
    const records = issued.slice(from, from + 500).map((c) => ({
      ...certify(c.name, leafKey, c.days, [extension("11", sequence(...(c.hosts ?? [c.name]).map((h) => der(0x82, h))))]),
      profile: "server", ...(c.revoked ? { revokedAt: inDays(-1), reason: 5 } : {}),
    }));
    await host.client(`${path}/${id}/records`, { from, records });
  }
  await host.client(`${path}/${id}/finish`, authority);
}

/**
 * @param {Host} host
 * @param {number} count
 * @returns {Promise<void>}
 */
export async function large(host, count = 100_000) {
  const services = ["api", "billing", "cache", "gateway", "ingest", "search", "worker"];
  await importCA(host, "fleet", Array.from({ length: count }, (_, i) => ({
    name: `${services[i % services.length]}-${Math.floor(i * 0.8)}.fleet.example.com`, days: ((i * 7919) % count) / count * 120 - 30, revoked: i % 50 === 0,
  })));
}
