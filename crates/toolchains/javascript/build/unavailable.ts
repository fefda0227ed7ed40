/** Modules that are missing or native. One fails the build if the program cannot start without it, and otherwise throws when it is imported. */
import { existsSync, readFileSync } from "node:fs";
import { isBuiltin } from "node:module";
import { basename, join } from "node:path";
import type { Metafile, OnResolveArgs, OnResolveResult, Plugin, PluginBuild } from "esbuild";
import { hashesPasswords } from "./passwords.ts";
import { packageOf } from "./paths.ts";

const NAMESPACE = "unavailable";

/** As `pluginData`, it resolves a module whether or not it is available. */
export const UNCHECKED = "unchecked";

const NATIVE = "is a native addon, which no sandbox can load";
const DATABASE = "keep data in PostgreSQL, with `pg`, or in a Store";
const WAYS_AROUND: Record<string, string> = {
  "better-sqlite3": DATABASE,
  sqlite3: DATABASE,
};

function isNative(file: string): boolean {
  const root = packageOf(file);
  if (file.endsWith(".node") || !root || !existsSync(join(root, "package.json"))) return file.endsWith(".node");
  if (hashesPasswords(root)) return false;
  return (
    ["binding.gyp", "src/binding.gyp"].some((name) => existsSync(join(root, name))) ||
    /"napi":/.test(readFileSync(join(root, "package.json"), "utf8"))
  );
}

/** The reason why `specifier` cannot be loaded, if `file` belongs to a native addon. */
export function nativeAddon(specifier: string, file: string): string | undefined {
  const remedy = WAYS_AROUND[specifier] ?? "use a package of pure JavaScript, or run the program behind an `upstream`";
  return isNative(file) ? `'${specifier}' ${NATIVE}: ${remedy}` : undefined;
}

export const unavailable = (reason: string): OnResolveResult => ({ path: reason, namespace: NAMESPACE });

/** The statements that refuse a module. A module that is not installed is missing in Node.js too, so that is not logged. */
export function throwing(reason: string): string {
  const warning = reason.includes(NATIVE) ? `__host.warn(${JSON.stringify(reason)}); ` : "";
  return `${warning}throw Object.assign(new Error(${JSON.stringify(`Cannot find module: ${reason}`)}), { code: "MODULE_NOT_FOUND" });`;
}

async function resolve(bundler: PluginBuild, { path, kind, importer, resolveDir }: OnResolveArgs): Promise<OnResolveResult> {
  const found = await bundler.resolve(path, { kind, importer, resolveDir, pluginData: UNCHECKED });
  if (path.startsWith("wasi:")) return unavailable(`'${path}' cannot be imported: reach Stores and Queues with \`fetch\``);
  if (found.errors.length > 0) return unavailable(`'${path}' is not installed: add it to package.json`);
  const refusal = nativeAddon(path, found.path);
  return refusal ? unavailable(refusal) : found;
}

export const unavailableModules: Plugin = {
  name: NAMESPACE,
  setup(bundler) {
    bundler.onResolve({ filter: /^[^./]|\.node$/ }, (request) =>
      request.pluginData === UNCHECKED || isBuiltin(request.path) ? undefined : resolve(bundler, request),
    );
    // For `require("./routes/" + name)` esbuild takes every file of the directory.
    bundler.onLoad({ filter: /\.(md|map|sql|html|ya?ml)$|\/\.DS_Store$/, namespace: "file" }, ({ path }) => ({
      contents: `module.exports = {}; throw new SyntaxError(${JSON.stringify(`${basename(path)} is no module`)});`,
    }));
    bundler.onLoad({ filter: /./, namespace: NAMESPACE }, ({ path }) => ({ contents: `module.exports = {}; ${throwing(path)}` }));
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
