// Requests of the program to its own server.
import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";

const url = (path: string) => `http://127.0.0.1:${process.env.PORT}${path}`;
const headers = { "content-type": "application/json" };

async function ask(path: string, options?: RequestInit) {
  const response = await fetch(url(path), options);
  return [response.status, await response.text()];
}

export const ownPortFetch = async () => [
  await ask("/stream"),
  await ask("/empty"),
  await ask("/gzip"),
  await ask("/settings", { method: "HEAD" }),
  await ask("/echo", { method: "POST", headers, body: new Blob(['{"a":"😀"}']).stream(), duplex: "half" } as RequestInit),
  await ask("/sum", { method: "POST", body: Buffer.alloc(1 << 20, "seven b") }),
  await ask("/hang-up").catch((error) => error.message),
  await ask("/broken").catch((error) => error.name),
];

export async function ownPortRequest() {
  const request = http.request(url("/echo"), { method: "PUT", headers });
  request.write("[1,");
  const [response] = await once(request.end("2]"), "response");
  return [response.statusCode, await text(response)];
}
