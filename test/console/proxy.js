// A reverse proxy whose test can delay or replace replies.

import { once } from "node:events";
import * as http from "node:http";

import { newHost } from "./processes.js";

/** @import { AddressInfo } from "node:net" */

/** Forwards requests with their Host header unchanged, as the manual requires. */
export class ReverseProxy {
  constructor() {
    /** the URL of the server behind the proxy */
    this.target = "";
    this.url = "";
    /** @type {(request: http.IncomingMessage) => {status: number, type: string, body: string} | undefined} */
    this.replace = () => undefined;
    /** @type {(request: http.IncomingMessage) => boolean} */
    this.holds = () => false;
    /** @type {(() => void)[]} sends the replies that are held */
    this.held = [];
    this.server = http.createServer((request, response) => this.#serve(request, response)).unref();
  }

  /**
   * @param {string} address
   * @returns {Promise<ReverseProxy>}
   */
  static async start(address = newHost()) {
    const proxy = new ReverseProxy();
    await once(proxy.server.listen(0, address), "listening");
    proxy.url = `http://${address}:${/** @type {AddressInfo} */ (proxy.server.address()).port}`;
    return proxy;
  }

  /**
   * @param {http.IncomingMessage} request
   * @param {http.ServerResponse} response
   */
  #serve(request, response) {
    const replaced = this.replace(request);
    if (replaced) {
      request.resume().on("end", () => response.writeHead(replaced.status, { "Content-Type": replaced.type }).end(replaced.body));
      return;
    }

    const options = { method: request.method, path: request.url, headers: request.headers, agent: false };
    const forwarded = http.request(this.target, options, (reply) => {
      const send = () => void reply.on("error", () => response.destroy()).pipe(response.writeHead(reply.statusCode ?? 502, reply.headers));
      if (this.holds(request)) this.held.push(send);
      else send();
    });
    forwarded.on("error", () => response.destroy());
    response.on("close", () => forwarded.destroy());
    request.pipe(forwarded);
  }

  /** Sends the replies that are held, and forwards all further requests unchanged. */
  recover() {
    this.replace = () => undefined;
    this.holds = () => false;
    for (const send of this.held.splice(0)) send();
  }

  /** Closes the port and all connections. */
  close() {
    this.server.close();
    this.server.closeAllConnections();
  }
}
