// Starts an S3 server with the bucket "backups": versitygw if VERSITYGW has its path, or else a mock.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import * as http from "node:http";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";

import { send } from "./clusters.js";
import { environment, newDirectory, newHost, until } from "./processes.js";

export const credentials = { AWS_ACCESS_KEY_ID: "someone", AWS_SECRET_ACCESS_KEY: "something-secret", AWS_REGION: "us-east-1" };

/** @returns {Promise<{url: string, stop: () => void}>} */
export async function startS3() {
  const [address, port] = [newHost(), 17070];
  const url = `http://${address}:${port}`;
  if (!process.env.VERSITYGW) {
    const server = http.createServer(mock()).unref();
    await once(server.listen(port, address), "listening");
    return { url, stop: () => server.close().closeAllConnections() };
  }

  const store = newDirectory();
  mkdirSync(join(store, "backups"));
  const args = ["--access", credentials.AWS_ACCESS_KEY_ID, "--secret", credentials.AWS_SECRET_ACCESS_KEY, "--port", `${address}:${port}`, "posix", store];
  const child = spawn(process.env.VERSITYGW, args, { env: environment(store), stdio: "ignore" });
  const stop = () => void child.kill("SIGKILL");
  process.on("exit", stop);
  await until("the S3 server", () => send(url, {}));
  return { url, stop };
}

/**
 * @param {number} status
 * @param {string} code
 * @returns {{status: number, type: string, body: string}} an error response of S3
 */
export function s3Error(status, code) {
  return { status, type: "application/xml", body: `<Error><Code>${code}</Code><Message>refused by the test</Message></Error>` };
}

/** @returns {http.RequestListener} as much of S3 as small backups need, without authentication */
function mock() {
  /** @type {Map<string, Buffer>} */
  const files = new Map();
  /** @type {Map<string, Buffer[]>} the parts of unfinished uploads */
  const uploads = new Map();

  return async (request, response) => {
    const body = await payload(request).catch(() => null);
    if (!body) return;
    const { pathname, searchParams: query } = new URL(request.url ?? "", "http://s3");
    const key = decodeURIComponent(pathname.split("/").slice(2).join("/"));
    const file = files.get(key);
    /** @type {(content: string | Buffer, status?: number) => void} */
    const reply = (content, status = 200) => {
      response.writeHead(status, { ETag: '"e"', "Last-Modified": new Date().toUTCString(), "Content-Length": Buffer.byteLength(content) }).end(content);
    };

    if (!key && query.has("uploads")) return reply("<ListMultipartUploadsResult/>");
    if (!key) {
      const keys = [...files.keys()].filter((k) => k.startsWith(query.get("prefix") ?? "") && k > (query.get("start-after") ?? "")).sort();
      return reply(`<ListBucketResult>${keys.map((k) => `<Contents><Key>${k}</Key><Size>${files.get(k)?.length}</Size></Contents>`).join("")}</ListBucketResult>`);
    }
    if (request.method === "DELETE") {
      (query.has("uploadId") ? uploads : files).delete(key);
      return reply("", 204);
    }
    if (request.method === "GET" || request.method === "HEAD") return file ? reply(file) : reply(s3Error(404, "NoSuchKey").body, 404);

    if (query.has("uploads")) {
      uploads.set(key, []);
      return reply("<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>");
    }
    if (query.has("partNumber")) {
      uploads.get(key)?.push(body);
      return reply("");
    }
    if (file && request.headers["if-none-match"]) return reply(s3Error(412, "PreconditionFailed").body, 412);
    files.set(key, query.has("uploadId") ? Buffer.concat(uploads.get(key) ?? []) : body);
    reply("<CompleteMultipartUploadResult><Bucket>backups</Bucket></CompleteMultipartUploadResult>");
  };
}

/**
 * @param {http.IncomingMessage} request
 * @returns {Promise<Buffer>} the body without the signatures of its chunks
 */
async function payload(request) {
  let rest = await buffer(request);
  if (!String(request.headers["x-amz-content-sha256"]).startsWith("STREAMING")) return rest;
  const chunks = [];
  while (rest.length > 0) {
    const start = rest.indexOf("\r\n") + 2;
    const end = start + parseInt(rest.toString("latin1", 0, start), 16);
    chunks.push(rest.subarray(start, end));
    rest = rest.subarray(end + 2);
  }
  return Buffer.concat(chunks);
}
