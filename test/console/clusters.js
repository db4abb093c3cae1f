// Starts real clusters in each of the three server modes.

import { readFileSync, writeFileSync } from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import { join } from "node:path";

import { Process, environment, newDirectory, newHost, run, until } from "./processes.js";

const ready = /ready to serve client requests/;

/**
 * The options of a pool of connections. It drops an idle connection long before a member does,
 * because a request fails if the member closes its connection at that moment.
 */
export const pool = { keepAlive: true, maxSockets: 16, timeout: 10_000 };

/** One server process, and the commands of a user on its host. */
export class Host {
  /** @param {string} name */
  constructor(name) {
    this.name = name;
    this.address = newHost();
    this.dir = newDirectory();
    this.env = environment(this.dir);
    /** @type {string[]} the server's arguments */
    this.args = [];
    /** @type {string[]} the connection flags that commands need */
    this.flags = [];
    /** @type {Process | undefined} */
    this.process = undefined;
    this.clientURL = "";
    this.consulURL = "";
    /** @type {http.Agent} */
    this.connections = new http.Agent(pool);
  }

  /**
   * Starts or restarts the server.
   * @param {NodeJS.ProcessEnv} env additional variables
   * @returns {Promise<void>}
   */
  async start(env = {}) {
    this.process = new Process(this.args, { ...this.env, ...env });
    if (this.args[0] !== "consul") await this.process.expect(ready);
    if (this.args[0] === "server") {
      const [cert, key, ca] = this.credentials().map((file) => readFileSync(file));
      this.connections = new https.Agent({ ...pool, cert, key, ca });
    }
    if (!this.consulURL) return;
    const { child } = this.process;
    await until("the Consul API", async () => child.exitCode !== null || this.consul("GET", "status/leader"));
    if (child.exitCode !== null) throw new Error(`the server has exited:\n${this.process.output}`);
  }

  /** @returns {string[]} the certificate, key and CA files of the host's client context */
  credentials() {
    const text = readFileSync(join(this.dir, "config/holdfast/client.yaml"), "utf8");
    return ["cert", "key", "ca"].map((name) => text.match(new RegExp(`${name}-file: (.*)`))?.[1] ?? "");
  }

  /** @returns {Promise<void>} */
  async kill() {
    await this.process?.stop();
  }

  /**
   * Runs holdfast on this host, and returns its standard output.
   * @param {...string} args
   * @returns {Promise<string>}
   */
  holdfast(...args) {
    return run(args, this.env);
  }

  /**
   * Calls the Consul API as an admin, or with an ACL token.
   * @param {string} method
   * @param {string} path relative to /v1/
   * @param {unknown} [body]
   * @param {string} [token]
   * @returns {Promise<any>} the decoded response, or undefined for status 404
   */
  consul(method, path, body, token = "") {
    return this.call(method, `${this.consulURL}/v1/${path}`, body, token ? { "X-Consul-Token": token } : {});
  }

  /**
   * Calls the client port as an admin: etcd's JSON gateway or the admin API.
   * @param {string} path such as /v3/kv/put
   * @param {unknown} [body] makes it a POST request
   * @returns {Promise<any>}
   */
  client(path, body) {
    return this.call(body === undefined ? "GET" : "POST", this.clientURL + path, body, {});
  }

  /**
   * @param {string} method
   * @param {string} url
   * @param {unknown} body sent as JSON unless it is a string or a Buffer
   * @param {Record<string, string>} headers
   * @returns {Promise<any>}
   */
  async call(method, url, body, headers) {
    const data = typeof body === "string" || Buffer.isBuffer(body) ? body : JSON.stringify(body);
    const { status, text } = await send(url, { method, headers, agent: this.connections }, data);
    if (status === 404) return undefined;
    if (status !== 200) throw new Error(`${method} ${url}: ${status} ${text}`);
    return text ? JSON.parse(text) : true;
  }
}

/**
 * Sends one HTTP request. Unlike fetch, it can set any header.
 * @param {string} url
 * @param {http.RequestOptions} options
 * @param {string | Buffer} [body]
 * @returns {Promise<{status: number, headers: http.IncomingHttpHeaders, text: string}>}
 */
export function send(url, options, body) {
  return new Promise((resolve, reject) => {
    const request = (url.startsWith("https:") ? https : http).request(url, options, (response) => {
      let text = "";
      response.setEncoding("utf8").on("data", (part) => (text += part)).on("error", reject);
      response.on("end", () => resolve({ status: response.statusCode ?? 0, headers: response.headers, text }));
    });
    request.on("error", reject).end(body);
  });
}

/**
 * @param {Host} host
 * @returns {string[]} the flags of a member on the host
 */
function memberFlags(host) {
  /** @type {(port: number) => string} */
  const url = (port) => `https://${host.address}:${port}`;
  host.clientURL = url(12379);
  return [
    "--name", host.name, "--data-dir", join(host.dir, "data"), "--advertise-host", host.address,
    "--listen-client", host.clientURL, "--listen-peer", url(12380), "--listen-public", url(12378),
  ];
}

/**
 * Starts a member of `holdfast server` with the Consul API.
 * @param {{name?: string, join?: Host, consul?: boolean, args?: string[]}} options
 * @returns {Promise<Host>}
 */
export async function startServer({ name = "m1", join: other, consul = true, args = [] } = {}) {
  const host = new Host(name);
  host.consulURL = consul ? `https://${host.address}:18501` : "";
  host.args = ["server", ...memberFlags(host), ...(consul ? ["--listen-consul", host.consulURL] : []), ...args];
  await host.start(other ? { HOLDFAST_JOIN: (await other.holdfast("token", "create")).trim() } : {});
  return host;
}

/**
 * Starts a standby with the name site-b, and waits until it has a complete copy.
 * @param {Host} primary
 * @returns {Promise<Host>}
 */
export async function startStandby(primary) {
  const host = new Host("site-b");
  const out = join(host.dir, "admin");
  await primary.holdfast("cert", "issue", "admin", "--name", host.name, "--out", out);
  const credentials = ["--cacert", join(out, "ca.pem"), "--client-cert", join(out, "cert.pem"), "--client-key", join(out, "key.pem")];
  host.process = new Process(["standby", "run", "--endpoints", primary.clientURL, ...credentials, ...memberFlags(host)], host.env);
  await until("the standby", () => host.holdfast("standby", "status", "--check", "--data-dir", join(host.dir, "data")));
  return host;
}

/**
 * Starts three members of `holdfast server`, and waits until all of them vote.
 * @returns {Promise<Host[]>}
 */
export async function startThree() {
  const first = await startServer();
  const hosts = [first];
  for (const name of ["m2", "m3"]) {
    hosts.push(await startServer({ name, join: first }));
    await until("the promotion", async () => !(await first.holdfast("ctl", "member", "list")).includes("true"));
  }
  return hosts;
}

/**
 * Starts `holdfast etcd` without TLS.
 * @returns {Promise<Host>}
 */
export async function startEtcd() {
  const host = new Host("etcd");
  const peer = `http://${host.address}:12380`;
  host.clientURL = `http://${host.address}:12379`;
  host.flags = ["--endpoints", host.clientURL];
  host.args = [
    "etcd", "--name", "e1", "--data-dir", join(host.dir, "data"), "--listen-client-urls", host.clientURL,
    "--advertise-client-urls", host.clientURL, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
    "--initial-cluster", `e1=${peer}`,
    "--bcrypt-cost", "4", // on a busy machine, the default cost can exceed a page's timeout
  ];
  await host.start();
  return host;
}

/**
 * Starts `holdfast consul agent` with the console enabled: a server, or a client of another agent.
 * @param {{name?: string, join?: Host, config?: object, args?: string[]}} options config adds to the agent's settings
 * @returns {Promise<Host>}
 */
export async function startAgent({ name = "a1", join: other, config = {}, args = [] } = {}) {
  const host = new Host(name);
  const file = join(host.dir, "agent.json");
  writeFileSync(file, JSON.stringify({
    node_name: name, data_dir: join(host.dir, "data"), bind_addr: host.address, client_addr: host.address,
    ports: { http: 18500, dns: -1, serf_lan: 18301, server: 18300 }, ui_config: { enabled: true },
    encrypt: Buffer.alloc(32, 7).toString("base64"),
    ...(other ? { retry_join: [`${other.address}:18301`] } : { server: true, bootstrap_expect: 1 }), ...config,
  }));
  host.consulURL = `http://${host.address}:18500`;
  host.flags = ["--endpoints", host.consulURL];
  host.env.CONSUL_HTTP_ADDR = host.consulURL;
  host.args = ["consul", "agent", "-config-file", file, ...args];
  await host.start();
  return host;
}
