// Answers `/OPERATION?n=N`, and sends each WebSocket message to every socket.

import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import { WebSocketServer } from "ws";

const HOUR_MS = 3_600_000;
const range = (n: number): number[] => Array.from({ length: n }, (_, id) => id);
const startTimers = (n: number): NodeJS.Timeout[] => range(n).map((id) => setTimeout(() => {}, HOUR_MS + id));
let pending: NodeJS.Timeout[] = [];

const operations: Record<string, (n: number, response: ServerResponse) => string | Promise<string>> = {
  hello: () => "hello",
  "keep-timers": (n) => {
    for (const timer of pending) clearTimeout(timer);
    pending = startTimers(n);
    return `${pending.length}`;
  },
  timers: (n) => `${startTimers(n).map(clearTimeout).length}`,
  parameters: (n) => {
    const url = new URL("http://shop.example/");
    for (const id of range(n)) url.searchParams.append("id", `${id}`);
    return url.href;
  },
  dates: (n) => `${range(n).map((day) => new Date(day * 24 * HOUR_MS).toLocaleDateString("en-US"))}`,
  numbers: (n) => `${range(n).map((id) => (id * 1234.5).toLocaleString("en-US"))}`,
  rows: async (n, response) => {
    for (const id of range(n)) if (!response.write(`${id},customer ${id},open\n`)) await once(response, "drain");
    return "";
  },
  sort: (n) => {
    const names = range(n).map((id) => `${"AéoZ"[id % 4]}${((id * 7919) % n).toString(36)}`);
    return `${names.sort((left, right) => left.localeCompare(right))}`;
  },
  hashes: (n) => `${range(n).map((id) => createHash("sha256").update(`user ${id}`).digest("hex"))}`,
  clone: (n) => JSON.stringify(structuredClone(range(n).map((id) => ({ id, customer: `customer ${id}`, tags: ["a", "b"] })))),
};

const server = createServer(async (request, response) => {
  const url = new URL(request.url ?? "/", "http://localhost");
  response.end(await operations[url.pathname.slice(1)]?.(Number(url.searchParams.get("n")), response));
});
const sockets = new WebSocketServer({ server });
sockets.on("connection", (socket) => {
  socket.on("message", (message) => {
    for (const client of sockets.clients) client.send(message, { binary: false });
  });
});
server.listen(Number(process.env.PORT));
