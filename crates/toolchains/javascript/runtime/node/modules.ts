/** The built-in modules, by their names. */
import assert from "node:assert";
import { Buffer } from "node:buffer";
import path from "node:path";
import querystring from "node:querystring";
import { finished, pipeline } from "node:stream/promises";
import { StringDecoder } from "node:string_decoder";
import constants from "unenv/node/constants";
import channels from "unenv/node/diagnostics_channel";
import * as http2Constants from "unenv/node/internal/http2/constants";
import os from "unenv/node/os";
import punycode from "unenv/node/punycode";
import * as webStreams from "web-streams-polyfill";
import { type AnyFunction, define, omit, PROJECT, refusing, UPSTREAM, view } from "../core/support.ts";
import * as transforms from "../web/transforms.ts";
import { asyncHooks } from "./async-hooks.ts";
import { asBuffer, buffer } from "./buffer.ts";
import { crypto } from "./crypto/index.ts";
import { dns, dnsPromises } from "./dns.ts";
import { events } from "./events.ts";
import { fs, fsPromises } from "./fs/index.ts";
import { http, https } from "./http/index.ts";
import { Loader } from "./loader.ts";
import { heapStatistics, perfHooks } from "./monitoring.ts";
import { net } from "./net.ts";
import { readline, readlinePromises } from "./readline.ts";
import { sqlite } from "./sqlite/index.ts";
import { consumers, stream } from "./stream.ts";
import { timerPromises, timers } from "./timers.ts";
import { tls } from "./tls/index.ts";
import { url } from "./url.ts";
import { util } from "./util.ts";
import { zlib } from "./zlib.ts";

const ALONE = `a sandbox has one thread and no processes; use a Job or a Queue, or ${UPSTREAM}`;

const WITHOUT_HTTP2 = "use fetch or node:http; for gRPC, use Connect over fetch, or a component in Go or Rust";

/** `module.constants.compileCacheStatus.DISABLED` */
const COMPILE_CACHE_DISABLED = 3;

const ABSENT: Record<string, object> = {
  child_process: refusing("child_process", "ChildProcess exec execFile execFileSync execSync fork spawn spawnSync", ALONE),
  cluster: { ...refusing("cluster", "fork on setupPrimary", ALONE), isPrimary: true, isMaster: true, isWorker: false },
  worker_threads: {
    ...refusing("worker_threads", "Worker", ALONE),
    MessageChannel,
    MessagePort,
    // Nothing is ever sent to another thread.
    markAsUncloneable(): void {},
    markAsUntransferable(): void {},
    isMainThread: true,
    workerData: null,
    parentPort: null,
    threadId: 0,
  },
  dgram: refusing("dgram", "createSocket"),
  domain: refusing("domain", "create"),
  http2: {
    ...refusing("http2", "connect createServer createSecureServer Http2ServerRequest Http2ServerResponse", WITHOUT_HTTP2),
    constants: http2Constants,
  },
  inspector: refusing("inspector", "Session open"),
  repl: refusing("repl", "start"),
  v8: { ...refusing("v8", "serialize deserialize getHeapSnapshot writeHeapSnapshot"), ...heapStatistics },
  vm: refusing("vm", "Script compileFunction createContext runInContext runInNewContext runInThisContext"),
};

// Libraries trace their calls, and unenv refuses that. Without a subscriber there is nothing to publish.
const tracing = Object.getPrototypeOf(channels.tracingChannel("shoal"));
const untraced = (work: AnyFunction, _context: unknown, self: unknown, ...values: unknown[]): unknown => work.apply(self, values);
define(tracing, { ...refusing("TracingChannel", "subscribe"), hasSubscribers: false, traceSync: untraced, tracePromise: untraced });

Object.assign(path, { posix: path, win32: Object.assign(path.win32, { posix: path, win32: path.win32 }) });

const MODULES: Record<string, object> = {
  ...ABSENT,
  assert,
  constants,
  crypto,
  dns,
  events,
  fs,
  http,
  https,
  net,
  path,
  process,
  punycode,
  querystring,
  readline,
  stream,
  tls,
  url,
  util,
  zlib,
  "assert/strict": assert.strict,
  async_hooks: asyncHooks,
  buffer: { ...buffer, Buffer, Blob, File },
  get console() {
    return console;
  },
  diagnostics_channel: channels,
  "dns/promises": dnsPromises,
  "fs/promises": fsPromises,
  module: {
    createRequire: (file: string | URL) => loader.of(`${file}`.startsWith("file:") ? url.fileURLToPath(file) : `${file}`).require,
    // The component holds compiled code, and stacks already name the sources.
    enableCompileCache: () => ({ status: COMPILE_CACHE_DISABLED }),
    flushCompileCache(): void {},
    findSourceMap: (): undefined => undefined,
    syncBuiltinESMExports(): void {},
    globalPaths: [],
    get Module() {
      return MODULES.module;
    },
    // Undocumented, and used by `resolve-from`.
    _nodeModulePaths: (directory: string) => [path.resolve(directory, "node_modules")],
    _resolveFilename: (name: string, parent?: { filename?: string }) => loader.of(parent?.filename ?? `${PROJECT}/`).require.resolve(name),
    isBuiltin: (name: string) => !!builtinModule(name),
    get builtinModules() {
      return Object.keys(MODULES);
    },
  },
  os: {
    ...os,
    cpus: () => os.cpus().slice(0, 1),
    availableParallelism: () => 1,
    hostname: () => "localhost",
    platform: () => process.platform,
    arch: () => process.arch,
  },
  // Without the prefix, this is the name of a package.
  "node:sqlite": sqlite,
  "path/posix": path,
  "path/win32": path.win32,
  perf_hooks: perfHooks,
  "readline/promises": readlinePromises,
  "stream/consumers": consumers,
  "stream/promises": { finished, pipeline },
  "stream/web": { ...webStreams, ...transforms },
  string_decoder: { StringDecoder },
  timers: { ...timers, promises: timerPromises },
  "timers/promises": timerPromises,
  tty: { ...refusing("tty", "ReadStream WriteStream"), isatty: () => false },
  "util/types": util.types,
};

const OMITTED: [module: string, names: string, remedy: string][] = [
  ["assert", "Assert CallTracker partialDeepStrictEqual", "use assert.deepStrictEqual"],
  ["buffer", "resolveObjectURL transcode", "use TextDecoder or iconv-lite"],
  ["crypto", "argon2 argon2Sync", "use the package argon2"],
  ["crypto", "createMac decapsulate encapsulate getMacs parsePKCS12", "use a package of pure JavaScript"],
  ["events", "EventEmitterAsyncResource", "use AsyncResource"],
  // fs-extra reads `glob` and `statfs` while it loads, so only their other forms warn.
  ["fs", "globSync", "use the package tinyglobby"],
  ["fs", "statfsSync", "the metrics of the node have the usage of Volumes"],
  ["fs", "mkstemp mkstempSync", "use mkdtemp"],
  ["fs/promises", "statfs", "the metrics of the node have the usage of Volumes"],
  ["fs/promises", "glob", "use the package tinyglobby"],
  ["http", "setGlobalProxyFromEnv", "the node makes all HTTP connections"],
  ["module", "findPackageJSON register registerHooks stripTypeScriptTypes", "the build has already loaded all modules"],
  ["path", "matchesGlob", "use the package picomatch"],
  ["process", "availableMemory constrainedMemory resourceUsage", "use process.memoryUsage, or the metrics of the node"],
  ["tls", "getCACertificates setDefaultCACertificates", "set NODE_EXTRA_CA_CERTS"],
  ["util", "MIMEParams MIMEType diff getSystemErrorMap getSystemErrorMessage", "use a package of pure JavaScript"],
  ["util", "convertProcessSignalToExitCode debounce isPartialDeepStrictEqual throttle", "use a package of pure JavaScript"],
  ["zlib", "ZipBuffer ZipEntry ZipFile createZipArchive createZipArchiveSync zipFiles", "use the package fflate"],
];
for (const [module, names, remedy] of OMITTED) omit(MODULES[module], module, names, remedy);

// The package takes only a Buffer, and would turn another view into digits.
const { write: decode } = StringDecoder.prototype;
StringDecoder.prototype.write = function (chunk) {
  return decode.call(this, ArrayBuffer.isView(chunk) && !(chunk instanceof Buffer) ? asBuffer(view(chunk)) : chunk);
};

export function builtinModule(given: string): object | undefined {
  const name = Object.hasOwn(MODULES, given) ? given : given.replace(/^node:/, "");
  return Object.hasOwn(MODULES, name) ? MODULES[name] : undefined;
}

export const loader: Loader = new Loader(builtinModule);
