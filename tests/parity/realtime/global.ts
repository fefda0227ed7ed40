// The global `WebSocket` as a client of `ws`.
import { WebSocketServer } from "ws";

/** As in Hono's adapter for Node.js, these headers have only the prototype of `Headers`. */
const headers = Object.create(Headers.prototype, { [Symbol.iterator]: { value: () => [["host", "realtime.localhost"]].values() } });
const server = new WebSocketServer({ noServer: true, handleProtocols: (offered) => [...offered].at(-1) });

/** Greets, echoes, and answers `more` with fragments around a ping. */
export function serveFrames(request, socket, head) {
  server.handleUpgrade(request, socket, head, (client) => {
    client.send("welcome");
    client.on("pong", (payload) => client.send(`${payload}`));
    client.on("message", (message, binary) => {
      if (`${message}` !== "more") return client.send(message, { binary });
      client.send("in ", { fin: false });
      client.ping("pong");
      client.send("parts");
    });
  });
}

const next = (socket, type) => new Promise((resolve) => socket.addEventListener(type, resolve, { once: true }));

async function converse() {
  const socket = new WebSocket(`ws://${process.env.PEER}/frames`, { protocols: ["first", "second"], headers });
  await next(socket, "open");
  const seen = [socket.protocol];
  socket.onmessage = ({ data }) => {
    seen.push(data.size ?? data);
    if (data === "pong") socket.close(4001, "done");
  };
  for (const message of ["grüß", new Uint8Array(200), new Blob([new ArrayBuffer(70_000)]), "more"]) socket.send(message);
  const { code, reason, wasClean } = await next(socket, "close");
  return [...seen, `${code} ${reason} ${wasClean}`].join(", ");
}

/** `close` comes before the handshake has ended. */
async function failure(path, close) {
  const socket = new WebSocket(`ws://${process.env.PEER}${path}`, { headers });
  close?.call(socket);
  const [{ message }, { code }] = await Promise.all([next(socket, "error"), next(socket, "close")]);
  return `${message} ${code}`;
}

export const globalProbes = {
  "/global": converse,
  "/global/refused": () => failure("/private"),
  "/global/abandoned": () => failure("/frames", WebSocket.prototype.close),
};
