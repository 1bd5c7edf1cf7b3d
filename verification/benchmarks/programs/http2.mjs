// Uploads a file and downloads it again, and offers only HTTP/2 in its handshake: http2.mjs URL FILE PUT_HEADERS GET_HEADERS
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { connect } from "node:http2";
import { buffer } from "node:stream/consumers";

const [address, file, putHeaders, getHeaders] = process.argv.slice(2);
const url = new URL(address);
const session = connect(url.origin, { ALPNProtocols: ["h2"] });

async function send(method, headers, body) {
  const stream = session.request({ ":method": method, ":path": url.pathname, ...headers }).end(body);
  const [response] = await once(stream, "response");
  const received = await buffer(stream);
  assert.equal(response[":status"], 200, `${method} failed: ${received.subarray(0, 300)}`);
  return received;
}

const content = await readFile(file);
await send("PUT", { ...JSON.parse(putHeaders), "content-length": content.length }, content);
assert(content.equals(await send("GET", JSON.parse(getHeaders))), "the download differs from the upload");
session.close();
