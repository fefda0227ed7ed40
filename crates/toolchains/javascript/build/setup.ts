/** Runs once after the toolchain is unpacked: evaluates the runtime, and packs what all programs share. */
import { readFileSync, writeFileSync } from "node:fs";
import { build, type Plugin } from "esbuild";
import { BASE_IMAGE, Engine, TOOLS } from "./engine.ts";
import { packIntl } from "./locales.ts";

/** The packages behind the modules of Node.js that the runtime and its libraries import. */
const PACKAGES: Record<string, string> = {
  assert: "assert/build/assert.js",
  buffer: "buffer/index.js",
  events: "events/events.js",
  path: "path-unified",
  querystring: "unenv/node/querystring",
  stream: "readable-stream/lib/stream.js",
  "stream/promises": "readable-stream/lib/stream/promises.js",
  string_decoder: "string_decoder/lib/string_decoder.js",
  url: "unenv/node/url",
  util: "util/util.js",
};

/** A file, a text in it, and its replacement. Each fixes the package, or exposes something that it keeps private. */
const PATCHES: [RegExp, string, string][] = [
  [
    /\/events\/events\.js$/,
    "EventEmitter.init.call(this);\n}",
    // Streams read the symbol while they load.
    'EventEmitter.init.call(this, arguments[0]) } EventEmitter.captureRejectionSymbol = Symbol.for("nodejs.rejection");',
  ],
  // Otherwise a write in that tick overtakes the writes that have waited for `_construct`.
  [/\/streams\/destroy\.js$/, "process.nextTick(emitConstructNT, stream)", "emitConstructNT(stream)"],
  [/\/event-target-shim\/index\.mjs$/, "export default EventTarget;", "export default $$2;"],
];

const GLOBALS: Record<string, string> = { process: "globalThis.process", "abort-controller": "globalThis" };

const packages: Plugin = {
  name: "packages",
  setup(bundler) {
    bundler.onResolve({ filter: /^[a-z]/ }, ({ path, kind }) => {
      const name = path.replace(/^node:|\/$/, "");
      if (name in GLOBALS) return { path: name, namespace: "global" };
      return name in PACKAGES ? bundler.resolve(PACKAGES[name], { kind, resolveDir: TOOLS }) : undefined;
    });
    for (const [filter, old, replacement] of PATCHES) {
      bundler.onLoad({ filter }, ({ path }) => {
        const source = readFileSync(path, "utf8");
        if (!source.includes(old)) throw new Error(`${path} lacks \`${old}\``);
        return { contents: source.replace(old, () => replacement) };
      });
    }
    bundler.onLoad({ filter: /./, namespace: "global" }, ({ path }) => ({ contents: `module.exports = ${GLOBALS[path]}` }));
  },
};

const { outputFiles } = await build({
  absWorkingDir: TOOLS,
  entryPoints: ["runtime/main.ts"],
  bundle: true,
  format: "esm",
  target: "es2023",
  minifyWhitespace: true,
  lineLimit: 200,
  keepNames: true,
  // Otherwise esbuild puts in a constant.
  define: { "process.env.NODE_ENV": "process.env.NODE_ENV" },
  plugins: [packages],
  write: false,
  // A user cannot act on warnings about these packages.
  logLevel: "error",
});
const engine = new Engine();
engine.run("node:internal", `"use strict";${outputFiles[0].text}`);
writeFileSync(BASE_IMAGE, engine.memory);
await packIntl();
