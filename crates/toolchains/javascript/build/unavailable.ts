/** Modules that are missing or native. One fails the build if the program cannot start without it, and otherwise throws when it is imported. */
import { existsSync, readFileSync } from "node:fs";
import { isBuiltin } from "node:module";
import { basename, join } from "node:path";
import type { Metafile, OnResolveArgs, OnResolveResult, Plugin, PluginBuild } from "esbuild";

const NAMESPACE = "unavailable";

const PASSWORDS = "hash passwords with `scrypt` of node:crypto";
const DATABASE = "keep data in PostgreSQL, with `pg`, or in a Store";
const WAYS_AROUND: Record<string, string> = {
  bcrypt: PASSWORDS,
  argon2: PASSWORDS,
  "@node-rs/argon2": PASSWORDS,
  "better-sqlite3": DATABASE,
  sqlite3: DATABASE,
};

function isNative(file: string): boolean {
  const root = /.*node_modules\/(@[^/]+\/)?[^/]+/.exec(file)?.[0];
  if (file.endsWith(".node") || !root || !existsSync(join(root, "package.json"))) return file.endsWith(".node");
  return (
    ["binding.gyp", "src/binding.gyp"].some((name) => existsSync(join(root, name))) ||
    /"napi":/.test(readFileSync(join(root, "package.json"), "utf8"))
  );
}

async function resolve(bundler: PluginBuild, { path, kind, importer, resolveDir }: OnResolveArgs): Promise<OnResolveResult> {
  const found = await bundler.resolve(path, { kind, importer, resolveDir, pluginData: NAMESPACE });
  const because = (reason: string): OnResolveResult => ({ path: `'${path}' ${reason}`, namespace: NAMESPACE });
  if (path.startsWith("wasi:")) return because("cannot be imported: reach Stores and Queues with `fetch`");
  if (found.errors.length > 0) return because("is not installed: add it to package.json");
  return isNative(found.path)
    ? because(`is a native addon, which no sandbox can load: ${WAYS_AROUND[path] ?? "use a package of pure JavaScript"}`)
    : found;
}

export const unavailableModules: Plugin = {
  name: NAMESPACE,
  setup(bundler) {
    bundler.onResolve({ filter: /^[^./]|\.node$/ }, (request) =>
      request.pluginData === NAMESPACE || isBuiltin(request.path) ? undefined : resolve(bundler, request),
    );
    // For `require("./routes/" + name)` esbuild takes every file of the directory.
    bundler.onLoad({ filter: /\.(md|map|sql|html|ya?ml)$|\/\.DS_Store$/, namespace: "file" }, ({ path }) => ({
      contents: `module.exports = {}; throw new SyntaxError(${JSON.stringify(`${basename(path)} is no module`)});`,
    }));
    bundler.onLoad({ filter: /./, namespace: NAMESPACE }, ({ path }) => ({
      contents: `module.exports = {}; throw Object.assign(new Error(${JSON.stringify(`Cannot find module: ${path}`)}), { code: "MODULE_NOT_FOUND" });`,
    }));
  },
};

/** A `require` counts as unconditional in a plain statement at the start of a line. */
function isAlwaysRequired(file: string, specifier: string | undefined): boolean {
  const statements = readFileSync(file, "utf8").matchAll(
    /^(?:(?:const|let|var) (?:\{[\w\s,:]*\} *|[^=\n]+)= *|[\w.]+ *= *)?(?:__import\w+\()?require\(["']([^"']+)/gm,
  );
  return [...statements].some((match) => match[1] === specifier);
}

export function requireAvailable({ inputs }: Metafile, root: string): void {
  if (!Object.keys(inputs).some((path) => path.startsWith(`${NAMESPACE}:`))) return;
  const reached = new Set([root]);
  for (const file of reached) {
    for (const { path, kind, original } of inputs[file]?.imports ?? []) {
      if (kind !== "import-statement" && !(kind === "require-call" && existsSync(file) && isAlwaysRequired(file, original))) continue;
      if (path.startsWith(`${NAMESPACE}:`)) throw new Error(`${file}: ${path.slice(NAMESPACE.length + 1)}`);
      reached.add(path);
    }
  }
}
