/** Packages that install and often bundle, but are known not to work in a sandbox. */
import { existsSync, readFileSync } from "node:fs";

const UPSTREAM = "run the program behind an `upstream`";
const WEBSOCKETS = `cannot open or accept WebSockets in a sandbox; set \`websocket: true\` on the route, or ${UPSTREAM}`;
const PROCESSES = `needs child processes, which a sandbox does not have; ${UPSTREAM}`;
const THREADS = `needs threads, which a sandbox does not have; use a Queue, or ${UPSTREAM}`;

const PROBLEMS: Record<string, string> = {
  next: `has a server that needs node:vm, which a sandbox does not have; deploy its static export as a site, or ${UPSTREAM}`,
  "@prisma/client": `needs WebAssembly or a native engine, which a sandbox cannot load; use \`pg\` or Drizzle, or ${UPSTREAM}`,
  "@grpc/grpc-js": `needs node:http2, which a sandbox does not have; ${UPSTREAM}`,
  ws: WEBSOCKETS,
  "socket.io": WEBSOCKETS,
  puppeteer: PROCESSES,
  playwright: PROCESSES,
  piscina: THREADS,
  workerpool: THREADS,
};

const NODE_VERSION = 24;

/** Whether each alternative of a range, such as `^22.12 || >=24`, starts above the version that the runtime implements. */
const needsNewerNode = (range: string): boolean =>
  range.split("||").every((part) => Number(/^[\s>=^~v]*(\d+)/.exec(part)?.[1]) > NODE_VERSION);

/** Only direct dependencies count, because packages often depend on others for features that a program never uses. */
export function warnOfUnsupported(): void {
  if (!existsSync("package.json")) return;
  const { dependencies, engines } = JSON.parse(readFileSync("package.json", "utf8").trim());
  const listed = Object(dependencies);
  if (needsNewerNode(`${engines?.node}`))
    console.error(`warning: package.json asks for Node.js ${engines.node}, but Shoal has the APIs of Node.js ${NODE_VERSION}`);
  for (const [name, problem] of Object.entries(PROBLEMS)) {
    if (name in listed) console.error(`warning: ${name} ${problem}`);
  }
}
