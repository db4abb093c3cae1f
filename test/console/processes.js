// Runs the holdfast binary. Every process and directory is removed by cleanUp.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

export const binary = process.env.HOLDFAST_BIN || fileURLToPath(new URL("../../bin/holdfast", import.meta.url));

/** @type {Set<Process>} */
const running = new Set();
const root = mkdtempSync(join(tmpdir(), "holdfast-console-"));

process.on("exit", () => {
  for (const p of running) p.child.kill("SIGKILL");
  rmSync(root, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** @returns {string} a new empty directory */
export function newDirectory() {
  return mkdtempSync(join(root, "d"));
}

let hosts = 0;

/** @returns {string} a loopback address that no other test uses, so that all of its ports are free */
export function newHost() {
  return `127.${((process.pid >> 8) % 250) + 1}.${process.pid & 255}.${++hosts}`;
}

/**
 * @param {string} home
 * @returns {NodeJS.ProcessEnv} an environment without the contexts and settings of the real user
 */
export function environment(home) {
  return { PATH: process.env.PATH, HOME: home, XDG_CONFIG_HOME: join(home, "config"), TMPDIR: home, AWS_EC2_METADATA_DISABLED: "true" };
}

/** A long-running holdfast command. */
export class Process {
  /**
   * @param {string[]} args
   * @param {NodeJS.ProcessEnv} env
   */
  constructor(args, env) {
    this.output = "";
    this.child = spawn(binary, args, { env, cwd: env.HOME, stdio: ["ignore", "pipe", "pipe"] });
    this.exited = once(this.child, "close").then(() => running.delete(this));
    for (const stream of [this.child.stdout, this.child.stderr]) {
      stream.setEncoding("utf8").on("data", (text) => {
        this.output = (this.output + text).slice(-65536);
        this.child.emit("output");
      });
    }
    running.add(this);
  }

  /**
   * Waits until the output matches.
   * @param {RegExp} pattern
   * @returns {Promise<RegExpMatchArray>}
   */
  async expect(pattern) {
    const signal = AbortSignal.timeout(120_000);
    for (;;) {
      const match = this.output.match(pattern);
      if (match) return match;
      if (!running.has(this) || signal.aborted) throw new Error(`no output matched ${pattern}:\n${this.output}`);
      await Promise.race([once(this.child, "output", { signal }).catch(() => {}), this.exited]);
    }
  }

  /**
   * @param {NodeJS.Signals} signal
   * @returns {Promise<void>}
   */
  async stop(signal = "SIGKILL") {
    this.child.kill(signal);
    await this.exited;
  }
}

/**
 * Runs a command to its end, and fails unless it succeeds.
 * @param {string[]} args
 * @param {NodeJS.ProcessEnv} env
 * @param {string | Buffer} [input]
 * @returns {Promise<string>} the standard output
 */
export function run(args, env, input = "") {
  return new Promise((resolve, reject) => {
    const child = execFile(binary, args, { env, cwd: env.HOME, maxBuffer: 1 << 28 }, (error, stdout) => {
      if (error) reject(Object.assign(error, { stdout }));
      else resolve(stdout);
    });
    child.stdin?.on("error", () => {}).end(input);
  });
}

/**
 * Runs a command that a page shows, as a user would.
 * @param {{dir: string, env: NodeJS.ProcessEnv}} host
 * @param {string} command
 * @param {NodeJS.ProcessEnv} env
 * @returns {Promise<string>}
 */
export async function paste(host, command, env = {}) {
  const options = { cwd: host.dir, env: { ...host.env, PATH: `${dirname(binary)}:${host.env.PATH}`, ...env } };
  return (await promisify(execFile)("bash", ["-c", command], options)).stdout;
}

/**
 * Calls attempt until it returns a truthy value without throwing.
 * @template T
 * @param {string} what
 * @param {() => Promise<T>} attempt
 * @returns {Promise<NonNullable<T>>}
 */
export async function until(what, attempt) {
  let cause;
  for (const deadline = Date.now() + 90_000; Date.now() < deadline; ) {
    const result = await attempt().catch((error) => void (cause = error));
    if (result) return result;
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  throw new Error(`timed out waiting for ${what}`, { cause });
}

/** @returns {Promise<void>} */
export async function cleanUp() {
  await Promise.all([...running].map((p) => p.stop()));
}
