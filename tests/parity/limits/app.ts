// Reaches the limits that do not fail a request.
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

let responses = 0;
const timers: NodeJS.Timeout[] = [];

function threeParts(rounds: number, sum = 0): number {
  for (let round = 0; round < 3 * rounds; round++) sum ^= round;
  return sum;
}

function onePart(rounds: number, sum = 0): number {
  for (let round = 0; round < rounds; round++) sum ^= round;
  return sum;
}

http
  .createServer({ requestTimeout: 2000 }, async (request, response) => {
    const seen: unknown[] = [];
    if (request.url === "/late") return void response.end(await sleep(2500).then(() => text(request).catch(() => "")));
    const rounds = { "/short": 10_000, "/long": 3_000_000 }[request.url ?? ""];
    if (rounds) seen.push(threeParts(rounds), onePart(rounds));
    if (request.url === "/transfer") {
      await Promise.all([fetch(`${process.env.PEER}/debit`), once(response, "close")]);
      await fetch(`${process.env.PEER}/credit`);
    }
    // It never responds, and its timer keeps the program from becoming idle.
    if (request.url === "/poll")
      return void timers.push(await fetch(`${process.env.PEER}/waiting`).then(() => setInterval(() => {}, 1000)));
    if (request.url === "/poll/patient") return;
    if (request.url === "/large") timers.splice(0).forEach(clearInterval);
    if (request.url === "/large") seen.push(`${responses++}`.padEnd(4 << 20));
    if (request.url === "/digits") {
      const bytes = Buffer.alloc((8 << 20) + 2, "abcde");
      for (const digits of ["base64", "hex"] as const) seen.push(Buffer.from(bytes.toString(digits), digits).equals(bytes));
    }
    if (request.url === "/scratch") for (const file of ["/tmp/page.cache", "/tmp/scratch/notes"]) fs.writeFileSync(file, "");
    if (request.url === "/upload") fs.writeFileSync("/tmp/photo.png", "png");
    if (request.url === "/calls") seen.push(...(await Promise.all([1, 2, 3].map(async () => (await fetch(`${process.env.PEER}`)).text()))));
    for (const name of ["end", "close"]) request.resume().on(name, () => seen.push(name));
    if (request.url === "/order") await null;
    response.end(JSON.stringify(seen));
  })
  .listen(3000);
