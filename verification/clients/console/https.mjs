// The host name of `run --https`. No resolver knows it, so each client is told that it means this machine.

import { createHash, X509Certificate } from "node:crypto";
import dns from "node:dns";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect } from "node:net";

export const { HTTPS_HOST, NODE_EXTRA_CA_CERTS: CERTIFICATE } = process.env;
const LOOPBACK = "127.0.0.1";

/** Makes `fetch` and the requests of Playwright resolve the name. */
export function resolveHostInProcess() {
  for (const api of HTTPS_HOST ? [dns, dns.promises] : []) {
    const { lookup } = api;
    api.lookup = (name, ...rest) => lookup(name === HTTPS_HOST ? LOOPBACK : name, ...rest);
  }
}

/** The flags with which Chromium resolves the name, and trusts only its certificate in addition to the usual ones. */
export function chromiumFlags() {
  if (!HTTPS_HOST) return [];
  const key = new X509Certificate(readFileSync(CERTIFICATE)).publicKey.export({ type: "spki", format: "der" });
  return [
    `--host-resolver-rules=MAP ${HTTPS_HOST} ${LOOPBACK}`,
    `--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`,
  ];
}

/** Starts a proxy that tunnels to one port of the name, for programs that have no option to resolve it. @param {string} port */
export async function startTunnel(port) {
  const server = createServer().on("connect", (request, client) => {
    if (request.url !== `${HTTPS_HOST}:${port}`) return client.end("HTTP/1.1 403 Forbidden\r\n\r\n");
    const node = connect(Number(port), LOOPBACK, () => client.write("HTTP/1.1 200 OK\r\n\r\n"));
    client.on("error", () => node.destroy()).pipe(node);
    node.on("error", () => client.destroy()).pipe(client);
  });
  await once(server.listen(0, LOOPBACK).unref(), "listening");
  return { url: `http://${LOOPBACK}:${server.address().port}`, stop: () => server.close() };
}

/** The address of the same console through an SSH tunnel. @param {string} address */
export const onLoopback = (address) => address.replace(`https://${HTTPS_HOST}`, `http://${LOOPBACK}`);

/** The S3 endpoint that a console at `address` should show. @param {string} address */
export function shownEndpoint(address) {
  const { protocol, hostname } = new URL(address);
  return `${protocol}//${hostname}:${new URL(process.env.AWS_ENDPOINT_URL).port}`;
}
