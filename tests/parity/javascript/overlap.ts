// Holds each request until a second request arrives. Both then log the id that they have received.
import { write, writeSync } from "node:fs";
import { createServer } from "node:http";

let arrivals = 0;
const pair = Promise.withResolvers<void>();

createServer(async (request, response) => {
  const id = request.headers["x-request-id"];
  if (++arrivals === 2) pair.resolve();
  await pair.promise;
  console.log(`own ${id}\nown ${id}`);
  process.stderr.write(`own ${id}\n`);
  writeSync(1, `own ${id}\n`);
  writeSync(1, "unknown\nunknown\n");
  write(1, "unknown\n", () => {});
  response.on("finish", () => console.log(`last ${id}`)).end();
}).listen(3000);
