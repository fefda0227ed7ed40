/** The runtime: the APIs of Node.js on the engine. The build evaluates it, and the program is evaluated by `prepare` or a first request. */
import "./globals.ts";
import { type Exchange, HostExchange } from "./core/exchange.ts";
import { host } from "./core/host.ts";
import { drain, fireTimers, hasDueTimers, hold, isEmpty, loop, nextTick, turn, within } from "./core/loop.ts";
import { printForRequest } from "./core/output.ts";
import { allowsOwnPort } from "./core/own-port.ts";
import { beginPreparation } from "./core/preload.ts";
import { define, tag, unsupported, warnOnce } from "./core/support.ts";
import { Console } from "./node/console.ts";
import { webcrypto } from "./node/crypto/index.ts";
import { KeyObject } from "./node/crypto/keys.ts";
import { CryptoKey } from "./node/crypto/web-keys.ts";
import { loadEnvFile } from "./node/env-file.ts";
import { listening, Server, serveNode } from "./node/http/server.ts";
import { isStream, serveUpgrade } from "./node/http/upgrade.ts";
import { builtinModule, loader } from "./node/modules.ts";
import { perfHooks } from "./node/monitoring.ts";
import { addons } from "./node/passwords/index.ts";
import { beginProcess, process } from "./node/process.ts";
import { betterSqlite3 } from "./node/sqlite/better.ts";
import { sqlite3 } from "./node/sqlite/sqlite3.ts";
import { standardStreams, util } from "./node/util.ts";
import { serveFetch } from "./web/serve.ts";
import { webAssembly } from "./web/webassembly.ts";
import { WebSocket } from "./web/websocket.ts";
import "./intl/index.ts";

type Handler = (exchange: Exchange) => void;

/** That of Node.js for a top-level `await` that never ends. */
const UNSETTLED_EXIT_CODE = 13;

/** Of the stack in linear memory. A `RangeError` must come before the host's limit for the native stack, which ends the sandbox. */
const STACK_BYTES_MAX = 960 << 10;

/** A socket that never falls silent must not hold up requests. */
const CATCH_UP_ROUNDS_MAX = 10;

/** The node sends this method to start the program and to keep it running. */
const WAKE_METHOD = "SHOAL-WAKE";

const ready = Promise.withResolvers<Handler>();
let handler: Handler | undefined;
let catchingUp: Promise<Handler> | undefined;
let hasStarted = false;
/** The exports of the first file, once it has run. */
let entry: Record<string, unknown> | undefined;

tag({ CryptoKey, KeyObject, WebSocket });
define(globalThis, { crypto: webcrypto, CryptoKey, PerformanceObserver: perfHooks.PerformanceObserver, WebSocket });
// A program may replace `process.stdout.write`, to capture or to redact its output.
const [toStdout, toStderr] = [standardStreams.stdout, standardStreams.stderr].map((stream, index) => ({
  write: (text: string) => (Object.hasOwn(stream, "write") ? stream.write(text) : printForRequest(index + 1, text)),
}));
Object.assign(console, Console(toStdout, toStderr));
Object.assign(process, standardStreams, { getBuiltinModule: builtinModule, loadEnvFile });
Object.assign(host, { addons: { ...addons, betterSqlite3, sqlite3 }, warn: warnOnce, unsupported, webAssembly });
Object.assign(host, { addModules: loader.add.bind(loader), loader: loader.of.bind(loader), newModule: loader.newModule.bind(loader) });

function crash(error: unknown): never {
  host.print(2, `${util.format(error)}\n`);
  return process.exit(1);
}

loop.uncaught = (error, promise) => {
  try {
    if (promise && process.emit("unhandledRejection", error, promise)) return;
    if (!process.emit("uncaughtException", error, promise ? "unhandledRejection" : "uncaughtException")) crash(error);
  } catch (inner) {
    crash(inner);
  }
};

async function runProgram(): Promise<void> {
  hasStarted = true;
  host.limitStack(STACK_BYTES_MAX);
  beginProcess();
  loop.keepsRunning = !!process.env.SHOAL_KEEP_RUNNING;
  await host.program(loader.of(host.entry).require, (exports) => {
    entry = exports;
  });
}

function use(found: Handler): void {
  handler = (exchange) => {
    if (exchange.head.method === WAKE_METHOD) exchange.respond(204, [], "");
    else if (isStream(exchange)) serveUpgrade(listening.server, exchange);
    else found(exchange);
  };
  loop.onEmpty = undefined;
  ready.resolve(handler);
}

function startService(): void {
  const useServer = (server: Server): void => use((exchange) => serveNode(server, exchange));
  listening.onChange = useServer;
  // A program may export its app long before it has connected and listens.
  loop.onEmpty = () => {
    if (typeof entry?.default === "function") useServer(new Server(entry.default));
    else crash(`${host.entry} neither listens with node:http nor has a default export with \`fetch\``);
  };
  runProgram().then(() => {
    const app = Object(entry?.default);
    if (typeof app.fetch === "function" && !listening.server) use((exchange) => serveFetch(app, exchange));
  }, crash);
}

/** A pool must first learn which connections were closed while the loop rested, which takes several turns. */
async function catchUp(): Promise<Handler> {
  for (let round = 0; round < CATCH_UP_ROUNDS_MAX; round++) {
    loop.hasNews = false;
    await new Promise((resolve) => setTimeout(resolve, 1));
    // After a slow turn, a timer is due before any socket was read again.
    await new Promise((resolve) => setImmediate(resolve));
    if (!loop.hasNews) break;
  }
  catchingUp = undefined;
  return ready.promise;
}

host.serve = (handle, method, isSecure, authority, target, headers) => {
  const exchange = new HostExchange(handle, { method, isSecure, authority, target, headers });
  turn({ cause: exchange.cause }, () => {
    const hasRestedSockets = hold();
    // A request must not find what an overdue timer removes.
    if (hasDueTimers()) within(undefined, fireTimers);
    if (hasRestedSockets) catchingUp = catchUp();
    if (!hasStarted) within(undefined, startService);
    if (handler && !catchingUp) handler(exchange);
    else (catchingUp ?? ready.promise).then((found) => nextTick(found, exchange));
  });
};

host.prepare = () => {
  beginPreparation(() => !!handler);
  turn(undefined, startService);
};

host.run = () => {
  loop.isJob = true;
  listening.onChange = () => allowsOwnPort() || crash("the program of a Job gets no requests, so it cannot listen");
  loop.onEmpty = () => {
    process.emit("beforeExit", process.exitCode ?? 0);
    drain();
    if (isEmpty()) process.exit(entry ? undefined : UNSETTLED_EXIT_CODE);
  };
  turn(undefined, () => runProgram().catch(crash));
};
