// A program for one process. It connects to a database when it starts, and sends it KEY at every tick.
import { once } from "node:events";
import { createServer } from "node:http";
import { connect } from "node:net";

const key = process.env.KEY;
if (!key) throw new Error("KEY is empty");
const database = connect(Number(process.env.DATABASE), "127.0.0.1");
await once(database, "connect");
database.unref();
setInterval(() => database.write(key), 50).unref();

let visits = 0;
createServer((_, response) => response.writeHead(key === "x" ? 500 : 200).end(`${key} ${++visits}`)).listen(3000);
