// A program for preloading. TOP_LEVEL selects what its top level does.
import { generateKeyPairSync, randomBytes, randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { nanoid } from "nanoid";
import { v4, v7 } from "uuid";

const peer = new URL(`http://${process.env.PEER}/`);
const open = () => connect(Number(peer.port), peer.hostname);
const greeting = (): string => readFileSync("/app/public/hello.txt", "utf8");
const publicKey = () => generateKeyPairSync("ed25519").publicKey.export({ format: "jwk" }).x;

let interval: NodeJS.Timeout | undefined;
let onTick = (): void => {};
const startTicking = () => setInterval(() => onTick(), 20).unref();

async function tryConnection(port: number, host: string): Promise<void> {
  const socket = connect(port, host);
  await once(socket, "connect").catch(() => "default");
  socket.destroy();
}

const topLevels: Record<string, () => unknown> = {
  async timers() {
    await sleep(1);
    interval = startTicking();
    setTimeout(() => {}, 3_600_000);
  },
  async refresh() {
    await (await fetch(peer)).text();
    interval = startTicking();
  },
  async network() {
    await (await fetch(peer, { signal: AbortSignal.timeout(3_600_000) })).text();
    await fetch(peer);
    const socket = open();
    await once(socket, "connect");
    socket.destroy();
  },
  outage: () => fetch(`http://${process.env.CLOSED}/`).catch(() => "default"),
  limited: async () => (await fetch(`http://${process.env.PEER}/limited`)).text(),
  cut: async () => (await fetch(`http://${process.env.PEER}/cut`)).text().catch(() => "default"),
  refused: () => tryConnection(Number(process.env.CLOSED?.split(":")[1]), "127.0.0.1"),
  denied: () => tryConnection(Number(process.env.CLOSED?.split(":")[1]), "::1"),
  async fallback() {
    await tryConnection(Number(peer.port), "::1");
    await tryConnection(Number(peer.port), peer.hostname);
  },
  nanoid: () => nanoid(),
  key: publicKey,
  connection: () => open().unref(),
  response: () => fetch(peer),
};

Object.assign(globalThis, { kept: await topLevels[`${process.env.TOP_LEVEL}`]() });
const top = { run: Math.random(), time: performance.now(), greeting: greeting() };
console.log("the top level prints");
console.error("the top level warns");

createServer(async (_, response) => {
  const isClockMonotonic = performance.now() > top.time;
  console.log("a request prints");
  console.error("a request warns");
  if (!interval) interval = startTicking();
  await new Promise<void>((resolve) => {
    onTick = resolve;
  });
  const web = crypto.getRandomValues(new Uint32Array(4)).join();
  const random = [Math.random(), randomBytes(16).toString("hex"), randomUUID(), web, publicKey(), nanoid(), v4(), v7().slice(-12)];
  const works = isClockMonotonic && greeting() === top.greeting && (await (await fetch(peer)).text()) === "ok";
  response.end(JSON.stringify({ run: top.run, random, works }));
}).listen(3000);
