// `ws` and Socket.IO as servers, which broadcast each message, and as clients of the address in PEER.
import { once } from "node:events";
import { Agent, createServer, ServerResponse } from "node:http";
import { Server } from "socket.io";
import { io } from "socket.io-client";
import { WebSocket, WebSocketServer } from "ws";
import { globalProbes, serveFrames } from "./global.ts";

const headers = { host: "realtime.localhost" };

async function relay(text) {
  const socket = new WebSocket(`ws://${process.env.PEER}/chat`, { headers });
  await once(socket, "open");
  socket.send(text);
  const [message] = await once(socket, "message");
  socket.close(4000);
  const [code] = await once(socket, "close");
  return `${message.length > 100 ? message.length : message} ${code}`;
}

const PAGE = `<!doctype html><link rel="icon" href="data:,"><body><script src="/socket.io/socket.io.js"></script><script>
  const sockets = [io({ transports: ["websocket"], forceNew: true }), io({ forceNew: true })];
  for (const socket of sockets) socket.on("announcement", (text) => document.body.append(text + ";"));
</script>`;

const refusal = async (path) => (await once(new WebSocket(`ws://${process.env.PEER}${path}`, { headers }), "error"))[0].message;

class Filtering extends Agent {
  createConnection() {
    throw new Error("filtered");
  }
}

/** What happens to a socket whose options must keep it from connecting. */
async function guarded(options) {
  await once(new WebSocket(`ws://${process.env.PEER}/chat`, { headers, ...options }), "open");
  return "open";
}

/** Sends until the only client, which does not read, is closed. */
async function flood() {
  while (chat.clients.size > 0) {
    for (const client of chat.clients) client.send("x".repeat(1 << 18));
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
  return "closed";
}

const probes = {
  "/flood": flood,
  "/agent": () => guarded({ agent: new Filtering() }).catch((error) => error.message.includes("an agent that opens") && "refused"),
  "/connection": () => guarded({ createConnection: Filtering.prototype.createConnection }),
  ...globalProbes,
  "/page": async () => PAGE,
  "/announce": async () => `${rooms.emit("announcement", "news")}`,
  "/assigned": () => refusal("/routed"),
  "/relay": () => relay("news"),
  "/large": () => relay("x".repeat(1 << 20)),
  "/refused": () => refusal("/private"),
  "/socket-io": async () => {
    const socket = io(`ws://${process.env.PEER}`, { transports: ["websocket"], extraHeaders: headers });
    const answer = await socket.timeout(60_000).emitWithAck("greet", "ada");
    socket.close();
    return answer;
  },
};

const server = createServer(async (request, response) =>
  response.setHeader("content-type", "text/html").end(await probes[request.url]?.().catch(String)),
);
const chat = new WebSocketServer({ noServer: true });
server.on("upgrade", (request, socket, head) => {
  if (request.url === "/chat") chat.handleUpgrade(request, socket, head, (client) => chat.emit("connection", client));
  if (request.url === "/private") {
    socket.write("HTTP/1.1 401 Unauthorized\r\n\r\n");
    socket.destroy();
  }
  if (request.url === "/terminated")
    chat.handleUpgrade(request, socket, head, (client) => {
      client.send(`bye ${typeof socket.address()}`);
      client.terminate();
    });
  if (request.url === "/frames") serveFrames(request, socket, head);
  if (request.url === "/routed") {
    // As @fastify/websocket refuses a handshake.
    const response = new ServerResponse(request);
    response.assignSocket(socket);
    response.writeHead(403).end("forbidden");
  }
});
chat.on("connection", (client) => {
  client.on("message", (message) => {
    for (const other of chat.clients) other.send(`${message}`);
  });
  client.on("close", (code) => console.log(`a socket has closed with ${code}`));
});
const rooms = new Server(server).on("connection", (socket) =>
  socket.on("greet", (name, done) => done(`hello ${name} over ${socket.conn.transport.name}`)),
);
server.listen(3000);
