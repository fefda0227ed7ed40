/** Modules that are missing or native. One fails the build if the program cannot start without it, and otherwise throws when it is imported. */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { isBuiltin } from "node:module";
import { basename, join } from "node:path";
import type { Metafile, OnResolveArgs, OnResolveResult, Plugin, PluginBuild } from "esbuild";
import { hashesPasswords } from "./passwords.ts";
import { dependenciesOf, installedIn, type Manifest, manifestOf, packageName, packageOf } from "./paths.ts";
import { sqliteRemedy, usesEngineSqlite } from "./sqlite.ts";

const NAMESPACE = "unavailable";

const HAS_LOADER = /\.([cm]?[jt]sx?|json|txt|css|node)$/;
/** Every extension but `.js`, which would make the bundler ask about most files. Its filters cannot negate. */
const NOT_A_SCRIPT = /\.([^./]|[^j./][^./]|j[^s./]|[^./]{3,})$/;

/** As `pluginData`, it resolves a module whether or not it is available. */
export const UNCHECKED = "unchecked";

const NATIVE = "is a native addon, which no sandbox can load";

function isNative(file: string): boolean {
  const root = packageOf(file);
  if (file.endsWith(".node") || !root || !existsSync(join(root, "package.json"))) return file.endsWith(".node");
  if (hashesPasswords(root) || usesEngineSqlite(root)) return false;
  return (
    ["binding.gyp", "src/binding.gyp"].some((name) => existsSync(join(root, name))) ||
    /"napi":/.test(readFileSync(join(root, "package.json"), "utf8"))
  );
}

/** The reason why `specifier` cannot be loaded, if `file` belongs to a native addon. */
export function nativeAddon(specifier: string, file: string): string | undefined {
  const remedy = sqliteRemedy(specifier) ?? "use a package of pure JavaScript, or run the program behind an `upstream`";
  return isNative(file) ? `'${specifier}' ${NATIVE}: ${remedy}` : undefined;
}

export const unavailable = (reason: string): OnResolveResult => ({ path: reason, namespace: NAMESPACE });

/** The statements that refuse a module. A module that is not installed is missing in Node.js too, so that is not logged. */
export function throwing(reason: string): string {
  const warning = reason.includes(NATIVE) ? `__host.warn(${JSON.stringify(reason)}); ` : "";
  return `${warning}throw Object.assign(new Error(${JSON.stringify(`Cannot find module: ${reason}`)}), { code: "MODULE_NOT_FOUND" });`;
}

export const forDevelopment = (specifier: string): OnResolveResult =>
  unavailable(`'${specifier}' is a development dependency: move it to \`dependencies\``);

/** A package may load a tool that it does not declare, such as the compiler of TypeScript. A production install lacks that tool too. */
function isUndeclaredTool({ path, importer }: OnResolveArgs, project: Manifest): boolean {
  const [name, root, listed] = [packageName(path), packageOf(importer), dependenciesOf(project)];
  if (!root || !Object.hasOwn(project.devDependencies ?? {}, name) || listed.includes(name)) return false;
  return listed.some((other) => root.endsWith(`node_modules/${other}`)) && !dependenciesOf(manifestOf(root)).includes(name);
}

/** Node.js ignores the field `module`, so it counts only for a package that has no other entry. */
function forBundlers(name: string, directory: string): OnResolveResult | undefined {
  const packages = name === packageName(name) && installedIn(directory, name);
  const root = packages && join(packages, name);
  const { module, exports } = root ? (manifestOf(root) as { module?: string; exports?: unknown }) : {};
  const file = root && module && !exports && [module, `${module}.js`].map((name) => join(root, name)).find(existsSync);
  return file ? { path: realpathSync(file) } : undefined;
}

/** Leaves an available module to esbuild. A result of a plugin has no `type`, which decides what a default import of CommonJS gives. */
async function resolve(bundler: PluginBuild, { path, kind, importer, resolveDir }: OnResolveArgs): Promise<OnResolveResult | undefined> {
  const found = await bundler.resolve(path, { kind, importer, resolveDir, pluginData: UNCHECKED });
  if (path.startsWith("wasi:")) return unavailable(`'${path}' cannot be imported: reach Stores and Queues with \`fetch\``);
  if (found.errors.length > 0) return forBundlers(path, resolveDir) ?? unavailable(`'${path}' is not installed: add it to package.json`);
  const refusal = nativeAddon(path, found.path);
  return refusal ? unavailable(refusal) : undefined;
}

/** For all passes of the bundler. esbuild reads the directories again for each call of `resolve`, which takes milliseconds. */
const resolved = new Map<string, Promise<OnResolveResult | undefined>>();

/** Packages that find the same installation get the same module. In the project, tsconfig.json can map a name to another file. */
function keyOf({ path, kind, importer, resolveDir }: OnResolveArgs): string {
  const root = packageOf(importer);
  const isShared = root && /^[@\w]/.test(path) && !root.endsWith(`/${packageName(path)}`);
  return JSON.stringify([path, kind, !!isShared, (isShared && installedIn(resolveDir, packageName(path))) || resolveDir]);
}

export const unavailableModules: Plugin = {
  name: NAMESPACE,
  setup(bundler) {
    const project = manifestOf(".");
    bundler.onResolve({ filter: /^[^./]|\.node$/ }, (request) => {
      if (request.pluginData === UNCHECKED || isBuiltin(request.path)) return undefined;
      if (isUndeclaredTool(request, project)) return forDevelopment(request.path);
      const key = keyOf(request);
      if (!resolved.has(key)) resolved.set(key, resolve(bundler, request));
      return resolved.get(key);
    });
    // For `require("./routes/" + name)` esbuild takes every file of the directory.
    bundler.onLoad({ filter: NOT_A_SCRIPT, namespace: "file" }, ({ path }) => {
      const contents = `module.exports = {}; throw new SyntaxError(${JSON.stringify(`${basename(path)} is not a module`)});`;
      return HAS_LOADER.test(path) ? undefined : { contents };
    });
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
