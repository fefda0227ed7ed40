// Runs on Node.js and on Shoal. compare.ts sends both the same requests.
import { AsyncLocalStorage } from "node:async_hooks";
import { createHash, createPublicKey } from "node:crypto";
import { join } from "node:path";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { gzipSync } from "node:zlib";
import { getRequestListener } from "@hono/node-server";
import { eq, sql } from "drizzle-orm";
import express from "express";
import { Hono } from "hono";
import * as jose from "jose";
import multer from "multer";
import * as crypto from "./probes/crypto.ts";
import * as databases from "./probes/databases.ts";
import * as engine from "./probes/engine.ts";
import * as files from "./probes/files.ts";
import * as http from "./probes/http.ts";
import * as modules from "./probes/modules.ts";
import * as monitoring from "./probes/monitoring.ts";
import * as node from "./probes/node.ts";
import * as ownPort from "./probes/own-port.ts";
import * as passwords from "./probes/passwords.ts";
import { deepComponents, nestedComponents } from "./probes/react.ts";
import * as recent from "./probes/recent.ts";
import { messageSignals, signals } from "./probes/signals.ts";
import * as sizes from "./probes/sizes.ts";
import * as tls from "./probes/tls.ts";
import * as web from "./probes/web.ts";

const probes: Record<string, () => unknown> = { ...crypto, ...databases, ...http, ...node, ...tls, ...web, nestedComponents };
Object.assign(probes, engine, files, modules, monitoring, ownPort, passwords, recent, sizes, { messageSignals });
const atTopLevel = { stage: process.env.NODE_ENV, secret: process.env.SECRET ?? "dev" };
const users = new AsyncLocalStorage<unknown>();
const sum = (bytes: Uint8Array): string => createHash("md5").update(bytes).digest("hex");

function stackInPackage(): string | undefined {
  try {
    eq(sql`1`, 1).toQuery(Object(undefined));
  } catch (error) {
    return Object(error).stack;
  }
}

const hono = new Hono().post("/hono/form", async (c) => {
  const { title, file } = await c.req.parseBody<{ title: string; file: File }>();
  return c.json([title, file.name, file.type, sum(new Uint8Array(await file.arrayBuffer()))]);
});

const app = express();
app.use("/files", express.static(join(import.meta.dirname, "public"), { etag: false, lastModified: false }));
app.all("/hono/*rest", getRequestListener(hono.fetch, { overrideGlobalObjects: false }));
app.get("/probes", (_, response) => response.json(Object.keys(probes)));
app.get("/probes/:name", async (request, response) => response.json(await probes[request.params.name]()));
app.get("/settings", (_, response) => response.json(atTopLevel));
app.get("/cookies", (request, response) =>
  response.cookie("a", "1 ä").cookie("b", "2").status(201).json([request.query, request.headers.cookie]),
);
app.get("/redirect", (_, response) => response.redirect("/settings"));
app.get("/gzip", (_, response) => response.set("content-encoding", "gzip").send(gzipSync("packed".repeat(30_000))));
app.get("/empty", (_, response) => response.sendStatus(204));
app.get("/never", () => {});
app.get("/stream", (_, response) => Readable.from(Array.from({ length: 200 }, (_, at) => `${at} `.repeat(500))).pipe(response));
app.get("/rows", (_, response) => {
  let written = 0;
  for (let at = 0; at < 20_000; at++) response.write(at % 5_000 === 0 ? Buffer.from("é") : `${at},`, () => written++);
  for (const half of ["\ud83d", "\ude00"]) response.write(half);
  response.write(";", () => response.end(`${written}`));
});
app.get("/broken", (_, response) => response.write("half", () => response.destroy()));
app.get("/headers", (request, response) => response.json(request.headers));
app.get("/body", async (request, response) => response.send(await text(request)));
app.get("/bye", (request, response) => response.end("bye", () => request.socket.pause().end()));
app.get("/signal", (request, response) => {
  signals.push(request.signal);
  response.writeInformation(103);
  request.query.whole ? response.end("whole") : response.write("half");
});
app.get("/hang-up", (request) => request.socket.destroySoon());
app.post("/limit", async (request, response) => {
  for await (const _ of request) break;
  response.sendStatus(413);
});
app.get("/fail", () => Promise.reject(new Error("on purpose")));
app.all("/echo", express.json(), express.urlencoded(), (request, response) => response.json([request.method, request.body]));
app.post("/form", multer().single("file"), ({ body, file }, response) => response.json([body.title, file && sum(file.buffer)]));

app.post("/sum", async (request, response) => {
  const hash = createHash("md5");
  for await (const chunk of request) hash.update(chunk);
  response.send(hash.digest("hex"));
});

app.get("/signed/:alg", async ({ params: { alg } }, response) => {
  const { publicKey, privateKey } = await jose.generateKeyPair(alg, { extractable: true });
  const token = await new jose.SignJWT({ alg }).setProtectedHeader({ alg }).sign(privateKey);
  response.json({ token, jwk: await jose.exportJWK(publicKey), pem: await jose.exportPKCS8(privateKey) });
});
app.get("/verified", async ({ query }, response) => response.json(await jose.jwtVerify(`${query.own}`, createPublicKey(`${query.pem}`))));

app.get("/who", (request, response) => {
  const before = users.getStore();
  return users.run(request.headers.cookie, async () => {
    await databases.pooledQuery();
    await sleep(1);
    response.json([before, users.getStore(), request.headers.cookie]);
  });
});

let oneTimeCode = "none";
app.get("/expiring", async (request, response) => {
  const lifetime = sleep(Number(request.query.ms), undefined, { ref: false });
  response.send(oneTimeCode);
  oneTimeCode = "valid";
  await lifetime;
  oneTimeCode = "expired";
});

app.get("/deep", async (_, response) => response.json(await deepComponents()));
app.get("/stack", (_, response) => response.send(stackInPackage()));
app.get("/trace", (request, response) => response.send(request.headers.traceparent ?? ""));
app.get("/traces", async (_, response) => {
  const ask = async () => (await fetch(`${process.env.PEER}/trace`)).text();
  const [awaited, calledBack] = [await databases.pooledQuery().then(ask), await databases.afterQuery(ask)];
  response.json({ awaited, calledBack });
});

app.listen(Number(process.env.PORT), "127.0.0.1");
