// Usage: compare.ts URL-OF-NODE URL-OF-SHOAL. Fails if any answer differs.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";
import test from "node:test";

const [native, shoal] = process.argv.slice(2);
const HEADERS = ["content-type", "content-range", "location", "set-cookie"];
const noise = (length: number) => Uint8Array.from({ length }, (_, at) => (at * at) >> 3);
const json = { "content-type": "application/json" };

function form(): RequestInit {
  const body = new FormData();
  body.set("title", "Grüße");
  body.set("file", new File([noise(400_000)], "ä.bin", { type: "image/png" }));
  return { method: "POST", body };
}

async function ask(url: string, options: RequestInit) {
  const response = await fetch(url, { redirect: "manual", ...options });
  return { status: response.status, headers: HEADERS.map((name) => response.headers.get(name)), body: await response.text() };
}

async function same(path: string, status: number, options: () => RequestInit = () => ({})): Promise<void> {
  const expected = await ask(native + path, options());
  assert.equal(expected.status, status, expected.body);
  assert.deepEqual(await ask(shoal + path, options()), expected);
}

const CASES: Parameters<typeof same>[] = [
  ["/settings", 200],
  ["/settings", 200, () => ({ method: "HEAD" })],
  ["/cookies?a=1&a=%C3%A4", 201, () => ({ headers: { cookie: "x=1" } })],
  ["/redirect", 302],
  ["/empty", 204],
  ["/stream", 200],
  ["/rows", 200],
  ["/gzip", 200],
  ["/fail", 500],
  ["/files/missing", 404],
  ["/files/hello.txt", 200],
  ["/files/hello.txt", 206, () => ({ headers: { range: "bytes=2-5" } })],
  ["/echo", 200, () => ({ headers: json })],
  ["/echo", 200, () => ({ method: "DELETE", headers: json })],
  ["/echo", 200, () => ({ method: "PUT", body: new URLSearchParams({ a: "ü +" }) })],
  ["/echo", 200, () => ({ method: "POST", headers: json, body: new Blob(['{"a":"😀"}']).stream(), duplex: "half" })],
  ["/echo", 400, () => ({ method: "POST", headers: json, body: "{" })],
  ["/echo", 413, () => ({ method: "POST", headers: json, body: noise(200_000) })],
  ["/limit", 413, () => ({ method: "POST", body: noise(1000) })],
  ["/form", 200, form],
  ["/hono/form", 200, form],
  ["/sum", 200, () => ({ method: "POST", body: Buffer.alloc(20 << 20, "seven b") })],
];

const probes: string[] = await (await fetch(`${native}/probes`)).json();
for (const name of probes) CASES.push([`/probes/${name}`, 200]);
for (const one of CASES) test(`${one[0]} ${one[1]}`, () => same(...one));

test("a broken response does not look complete", async () => {
  for (const server of [native, shoal]) assert.notEqual((await ask(`${server}/broken`, {}).catch(() => undefined))?.status, 200);
});

test("a program that closes a socket ends only that request", async () => {
  const calls = ["/bye", "/hang-up", "/who"].map((path) => ask(shoal + path, {}).catch(() => undefined));
  const [bye, hungUp, other] = await Promise.all(calls);
  assert.deepEqual([bye?.body, hungUp?.status === 200, other?.status], ["bye", false, 200]);
});

test("a GET can have a chunked body", async () => {
  for (const server of [native, shoal]) {
    const request = http.request(`${server}/body`, { headers: { "transfer-encoding": "chunked" } }).end("abc");
    assert.equal(await text((await once(request, "response"))[0]), "abc");
    const parsed = http.request(`${server}/echo`, { headers: { ...json, "transfer-encoding": "chunked" } }).end("[1]");
    assert.equal(await text((await once(parsed, "response"))[0]), '["GET",[1]]');
  }
});

test("requests at once keep their own headers and context", async () => {
  await Promise.all(Array.from({ length: 80 }, (_, user) => same("/who", 200, () => ({ headers: { cookie: `user=${user}` } }))));
});

test("a call never has the trace of another request", async () => {
  const traces = Array.from({ length: 30 }, (_, user) => `${user + 1}`.padStart(32, "a"));
  const check = async (trace: string) => {
    const answer = await ask(`${shoal}/traces`, { headers: { traceparent: `00-${trace}-${"b".repeat(16)}-01` } });
    const { awaited, calledBack } = JSON.parse(answer.body);
    assert.ok(awaited.includes(trace), awaited);
    assert.ok(!traces.some((other) => other !== trace && calledBack.includes(other)), calledBack);
  };
  await Promise.all(traces.map(check));
});

// In Node.js, React leaves out elements when the stack is full.
test("a deep render is whole, or fails with the cause", async () => {
  assert.equal((await ask(`${shoal}/deep`, {})).body, "[true,true]");
});

test("a stack names the installed file of a package", async () => {
  assert.match((await ask(`${shoal}/stack`, {})).body, /node_modules\/drizzle-orm\/sql\/sql\.js:\d+/);
});
