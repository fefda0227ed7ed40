// The modules of Node.js.
import { Console } from "node:console";
import { addAbortListener, EventEmitter, on, once } from "node:events";
import fs from "node:fs";
import { readdir, readFile } from "node:fs/promises";
import http from "node:http";
import { createRequire } from "node:module";
import net from "node:net";
import { createInterface } from "node:readline";
import stream, { Duplex, Readable, Writable } from "node:stream";
import { json, text } from "node:stream/consumers";
import url from "node:url";
import { aborted, format, isDeepStrictEqual, parseArgs, promisify } from "node:util";
import zlib from "node:zlib";
import { failure } from "./failure.ts";

export function buffers() {
  const small = Buffer.alloc(4);
  return [
    (["hex", "base64", "base64url", "latin1", "utf16le"] as const).map((encoding) => Buffer.from("ä€😀?").toString(encoding)),
    [Buffer.from("YW\nJj-_8", "base64"), Buffer.from("abcx", "hex"), Buffer.of(0xff, 0x61).toString()],
    [small.write("ab€"), small, small.indexOf("b"), Buffer.byteLength("€")],
  ];
}

export async function order() {
  const seen: string[] = [];
  await new Promise((resolve) =>
    setTimeout(() => {
      setTimeout(() => resolve(seen.push("timeout")), 5);
      clearTimeout(setTimeout(() => seen.push("cleared")));
      setImmediate(() => seen.push("immediate"));
      Promise.resolve().then(() => seen.push("promise"));
      process.nextTick(() => seen.push("tick"));
    }),
  );
  return seen;
}

export const utilities = () => [
  format("%s %d %j", "a", 1, { b: 2 }, new Map([[1, { c: [Buffer.of(1)] }]])),
  [isDeepStrictEqual({ a: 1, b: [2] }, { b: [2], a: 1 }), isDeepStrictEqual(new Set([1]), new Set([2]))],
  isDeepStrictEqual(new URL("http://a.example"), new URL("http://b.example")),
  new TypeError("named").stack?.match(/^.*|probes\/node\.ts:\d+/g),
];

export const files = async () => [
  await readdir("public"),
  await readFile(new URL("../public/hello.txt", import.meta.url), "utf8"),
  await failure(() => readFile("missing")),
];

export async function compression() {
  const packed = await promisify(zlib.gzip)("abc".repeat(100_000));
  return [
    (await text(Readable.from([packed, packed]).pipe(zlib.createGunzip()))).length,
    await failure(() => zlib.gunzipSync(packed.subarray(0, 100))),
    await failure(() => zlib.gunzipSync(packed, { maxOutputLength: 1000 })),
  ];
}

export async function client() {
  const request = http.request(`${process.env.PEER}/echo`, { method: "PATCH", headers: { "Content-Type": "application/json" } });
  request.write("[1,");
  const [response] = await once(request.end("2]"), "response");
  return [response.statusCode, response.headers["content-type"], await json(response)];
}

// @ts-expect-error It is not installed.
export const optionalImport = () => import("not-installed").catch(() => "caught");

const require = createRequire(import.meta.url);

export function createdRequire() {
  return typeof require("../package.json");
}

export async function readsByDescriptor() {
  const [file, part] = [fs.openSync("public/hello.txt", "r"), Buffer.alloc(3)];
  return [
    [fs.readSync(file, part, { position: 1, length: 2 }), part],
    await promisify(fs.read)(file, Buffer.alloc(2), 0, 2, 0),
    await new Promise((resolve) => fs.read(file, Buffer.alloc(2), 0, 2, 1, (...results) => resolve(results))),
  ];
}

export function existingDirectory() {
  return [fs.mkdirSync("public", { recursive: true })];
}

export const writeBeforeConnection = () =>
  new Promise((resolve) => {
    const socket = net.connect(Number(new URL(process.env.REDIS_URL ?? "").port), "127.0.0.1");
    socket.write("x", (error?: NodeJS.ErrnoException | null) => resolve(error?.code));
    socket.destroy();
  });

export async function rawTarget() {
  const [response] = await once(http.get(`${process.env.PEER}`, { path: "/a/../%2e%2e/b?c='d'" }), "response");
  return text(response);
}

export async function duplexStreams() {
  const [near, far] = Object(stream).duplexPair() as Duplex[];
  const converted = Duplex.fromWeb(Duplex.toWeb(near));
  converted.end(new Uint16Array([0x6261]));
  far.end("back");
  const corked = new Duplex({ read() {} });
  corked.cork();
  const lost = new Promise((resolve) => corked.write("x", (error) => resolve(Object(error).code)));
  corked.destroy();
  const broken = new Readable({ read() {} });
  const reader = Readable.toWeb(broken).getReader();
  broken.destroy(new RangeError());
  return [await Promise.all([text(far), text(converted)]), await lost, await failure(() => reader.read())];
}

export const legacyUrls = async () => [
  ["Bücher.example", "a b", "xn--bcher-kva.example"].map((name) => [url.domainToASCII(name), url.domainToUnicode(name)]),
  url.format(new URL("https://user:secret@xn--bcher-kva.example/a?b#c"), { unicode: true, fragment: false }),
  url.pathToFileURL("/a b/%?#/").href,
  [url.resolve("/a/b", "../c?d"), url.parse("//x/y?z=1", true).query],
  new URLSearchParams({ a: "\ud83d" }).get("a"),
  await failure(() => Object(new URLSearchParams()).append("a")),
];

/** Programs do this when they load, even if they never use Brotli. */
export const promisifiedBrotli = () => [typeof promisify(zlib.brotliCompress), typeof promisify(zlib.brotliDecompress)];

export async function recentMembers() {
  const controller = new AbortController();
  const seen: string[] = [];
  addAbortListener(controller.signal, () => seen.push("listener"));
  const waiting = aborted(controller.signal, {});
  controller.abort();
  await waiting;
  return [
    seen,
    [zlib.crc32("Grüße"), zlib.crc32(Buffer.from("b"), zlib.crc32("a"))],
    [Buffer.copyBytesFrom(Uint16Array.of(1, 2, 3), 1, 1), `${Buffer.alloc(8, 1).readBigUint64LE()}`],
    await (await fs.openAsBlob("public/hello.txt")).text(),
  ];
}

export function consoles() {
  let printed = "";
  const write = (chunk: Buffer, _: string, done: () => void): void => {
    printed += chunk;
    done();
  };
  class Marked extends Console {
    override info(...values: unknown[]): void {
      super.info("marked", ...values);
    }
  }
  const own = new Marked(new Writable({ write }));
  own.info(1);
  own.group("outer");
  own.log("a\nb");
  own.groupEnd();
  own.assert(false, "%d left", 1);
  own.table([{ a: 1, b: "x" }, { a: [2] }, 3]);
  return printed;
}

export async function lines() {
  const input = Readable.from([new TextEncoder().encode("a\r"), Buffer.from("\nb\xc3", "latin1"), Buffer.from("\xa4\n\nc", "latin1")]);
  const found: string[] = [];
  for await (const line of createInterface({ input, crlfDelay: Infinity })) found.push(line);
  return found;
}

export function commandLines() {
  const options = { port: { type: "string", short: "p" }, quiet: { type: "boolean" } } as const;
  const { values, positionals } = parseArgs({ args: ["-p", "80", "--quiet", "file"], options, allowPositionals: true });
  return [{ ...values }, positionals];
}

export async function optionsOfEvents() {
  const emitter = new EventEmitter({ captureRejections: true }).on("work", () => Promise.reject(new Error("rejected")));
  const failed = once(emitter, "error");
  emitter.emit("work");
  const [{ message }] = await failed;
  const values = on(emitter, "value", { close: ["end"] } as object);
  for (const name of ["value", "end", "value"]) emitter.emit(name, 1);
  const found: unknown[] = [];
  for await (const value of values) found.push(value);
  return [message, found, await readFile("public/hello.txt", { signal: AbortSignal.abort() }).catch(({ name }) => name)];
}

export async function orderOfWrites() {
  const file = `${fs.mkdtempSync("/tmp/order-")}/file`;
  const writer = fs.createWriteStream(file).on("open", () => {
    writer.write("first");
    process.nextTick(() => writer.end("second"));
  });
  await once(writer, "close");
  const written = fs.readFileSync(file, "utf8");
  fs.rmSync(file.slice(0, -"/file".length), { recursive: true });
  return [written, fs.constants.S_IRUSR | fs.constants.S_IWGRP, writer.on("a", once).listenerCount("a", on)];
}
