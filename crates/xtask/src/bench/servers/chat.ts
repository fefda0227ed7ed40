// Sends each message to every socket.

import { createServer } from "node:http";
import { WebSocketServer } from "ws";

const server = createServer((_, response) => response.end("chat"));
const sockets = new WebSocketServer({ server });
sockets.on("connection", (socket) => {
  socket.on("message", (message) => {
    for (const client of sockets.clients) client.send(message, { binary: false });
  });
});
server.listen(Number(process.env.PORT));
