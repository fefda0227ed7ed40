// Runs as a Job, with what it should do as its argument.
import assert from "node:assert";
import { createHash, pbkdf2Sync } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import https from "node:https";
import { Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import tls from "node:tls";
import { Worker } from "node:worker_threads";
import bcrypt from "bcrypt";
import { failure } from "./probes/failure.ts";

declare const __host: { chainLength(table: object | null, bucket: number): number };

/** Checks that no insertion searches a long chain, and returns a digest of the distribution over the buckets. */
function layout(table: object | null, entries: number): string {
  const lengths: number[] = [];
  while (__host.chainLength(table, lengths.length) >= 0) lengths.push(__host.chainLength(table, lengths.length));
  const total = lengths.reduce((sum, length) => sum + length);
  const longest = lengths.reduce((most, length) => Math.max(most, length));
  if (total < entries || longest > 40) throw new Error(`the longest chain has ${longest} of ${total} entries`);
  return createHash("sha1").update(Uint8Array.from(lengths)).digest("hex");
}

/** Too long for the engine to keep its text. Its inner names collide with those of this file, so the bundler renames them. */
function forBrowser(word: string): string[] {
  function layout(text: string): string {
    return text + text;
  }
  const same = (text: string): string => text;
  const failure = (): string => "ä".repeat(2);
  class Worker {}
  class Plain {}
  return [layout(word), failure(), ...[layout, same, failure, Worker, Plain].map(({ name }) => name)];
}

const TASKS: Record<string, () => unknown> = {
  async exit() {
    setInterval(() => {}, 1000).unref();
    await sleep(1);
    setTimeout(() => console.log({ last: true }), 1);
    process.exitCode = 3;
  },
  reject: () => void Promise.reject(new Error("nobody catches this")),
  hash: () => pbkdf2Sync("password", "salt", 2 ** 31 - 1, 32, "sha256"),
  bcrypt: () => bcrypt.hash("password", 30),
  language() {
    const expected = ["aa", "ää", "layout", "same", "failure", "Worker", "Plain"];
    assert.deepStrictEqual([forBrowser("a"), new Function(`return (${forBrowser})("a")`)()], [expected, expected]);
    assert.ok(/^a-b::c$/v.test("a-b::c") && fs.statSync(process.cwd()).isDirectory());
    // Node.js 25 has removed this alias.
    assert.strictEqual(Object(fs).W_OK, fs.constants.W_OK);
    console.log("as in Node.js");
  },
  async fill() {
    const append = (): void => fs.appendFileSync("/tmp/full", Buffer.alloc(256 << 10));
    const code = await failure(() => Array.from({ length: 1024 }, append));
    const wasLarge = fs.statSync("/tmp/full").size > 32 << 20;
    fs.unlinkSync("/tmp/full");
    append();
    console.log(code, wasLarge, await failure(() => fs.writeFileSync("log", "")));
  },
  draw: () => console.log(Math.random()),
  tables() {
    const numbers = Array.from({ length: 8000 }, (_, index) => index);
    const names = numbers.map((number) => number.toString(36));
    const object = Object.fromEntries(names.map((name) => [name, true]));
    for (const table of [new Map(numbers.entries()), new Set(names), object, null]) console.log(`layout:${layout(table, numbers.length)}`);
  },
  /** Each of these would connect with less protection than it asks for. */
  async options() {
    const url = "https://localhost/";
    const opening = Object.assign(new https.Agent(), { createConnection: () => new Socket() });
    const pinning = () => https.get(url).on("socket", (socket) => socket.on("secureConnect", () => Object(socket).getPeerCertificate()));
    const attempts = [
      () => https.get(url, { minVersion: "TLSv1.3" }),
      () => once(https.get(url, { headers: { host: "other.example" } }), "response"),
      () => https.get(url, { ciphers: "ECDHE+AES256" }),
      () => https.get(url, { agent: new https.Agent({ servername: "other.example" }) }),
      () => once(https.get(url, { agent: opening }), "response"),
      () => once(pinning(), "response"),
      () => tls.createSecureContext({ maxVersion: "TLSv1.1" }),
      () => tls.createSecureContext({ sigalgs: "ECDSA+SHA384" }),
    ];
    console.log(`codes: ${[...new Set(await Promise.all(attempts.map(failure)))]}.`);
  },
  /** The package loads, and only its connections are refused. */
  async undici() {
    const { default: undici } = await import("undici");
    const url = "http://localhost/";
    const cause = await undici.fetch(url).catch((error) => error.cause.code);
    console.log("undici:", await failure(() => undici.request(url)), cause);
  },
  /** A package may begin to compile while it loads, and never need the result. */
  async webAssembly() {
    const compiled = WebAssembly.compile(new Uint8Array()).then(WebAssembly.instantiate);
    await sleep(1);
    console.log("WebAssembly:", await failure(() => compiled));
  },
  async refusals() {
    const swedish = ["sv", "SE"].join("-").toUpperCase();
    console.log(await failure(() => new Worker("./other.js")), await failure(() => (1).toLocaleString(swedish)));
  },
};

await TASKS[process.argv[2]]();
