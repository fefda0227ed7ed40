/** Loads modules by computed names: from the table of the bundle (build/table.ts), or as CommonJS or JSON from the file system. */
import path from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { type BundledModule, host } from "../core/host.ts";
import { coded, PROJECT, unsupported, warnOnce } from "../core/support.ts";
import { exists, find } from "./fs/tree.ts";

type Kind = "require" | "import";
type Module = { id: string; filename: string; exports: unknown };
type Require = ((name: string) => unknown) & { resolve(name: string, options?: { paths?: string[] }): string };
type Loads = { require: Require; import(name: unknown): Promise<unknown> };

const EXTENSIONS = [".js", ".json", ".ts"];
const INCLUDE = "add it to `shoal.include` in package.json";

const isFile = (file: string): boolean => exists(file) && !find(file).isDirectory;
const textOf = (file: string): string => host.decode(find(file).read(0, Infinity), "utf8").replace(/^\ufeff/, "");
const listed = (asset: string): string[] => host.decode(host.assets.get(asset) ?? new Uint8Array(), "utf8").split("\n");

export class Loader {
  #builtin: (name: string) => object | undefined;
  #bundled: Record<string, BundledModule> = {};
  #names: Record<string, Partial<Record<Kind, string>>> = {};
  #loads = new Map<string, Loads>();
  #namespaces = new Map<string, unknown>();
  #modules: Record<string, Module> = Object.create(null);
  #cache = new Proxy(this.#modules, {
    deleteProperty: (modules, file: string) => {
      if (Object.hasOwn(this.#bundled, file)) warnOnce("deleting from require.cache does not make a module of the component run again");
      return Reflect.deleteProperty(modules, file);
    },
  });

  constructor(builtin: (name: string) => object | undefined) {
    this.#builtin = builtin;
  }

  add(bundled: Record<string, BundledModule>, names: Record<string, Partial<Record<Kind, string>>>): void {
    this.#bundled = bundled;
    this.#names = names;
  }

  /** The `module` of a CommonJS file. */
  newModule(file: string): Module & { path: string; parent: object | null; require(name: string): unknown } {
    // A program has thousands of modules, and `node:path` is slow in an interpreter.
    const filename = /^[./]/.test(file) ? path.resolve(PROJECT, file) : `${PROJECT}/${file}`;
    const directory = filename.slice(0, filename.lastIndexOf("/")) || "/";
    const parent = filename === host.entry ? null : (host.module ?? this.newModule(host.entry));
    return { id: filename, path: directory, exports: {}, filename, parent, require: (name) => this.of(filename).require(name) };
  }

  /** The `require` and `import` of `file`. */
  of(file: string): Loads {
    const known = this.#loads.get(file);
    if (known) return known;
    const directory = file.endsWith("/") ? path.resolve(file) : path.dirname(file);
    const resolve = (name: string, options?: { paths?: string[] }): string =>
      this.#builtin(name) ? name : this.#resolve(name, options?.paths ?? [directory], "require");
    const require = (name: string): unknown => this.#builtin(name) ?? this.#require(resolve(name));
    const resolveImport = (name: unknown): string => this.#urlOf(`${name}`, directory);
    const extensions = { ".js": true, ".json": true };
    const loads = {
      require: Object.assign(require, { resolve, resolveImport, cache: this.#cache, extensions }),
      import: (name: unknown) => Promise.resolve().then(() => this.#import(`${name}`, directory)),
    };
    this.#loads.set(file, loads);
    return loads;
  }

  /** `import.meta.resolve`, which checks the existence only of packages. */
  #urlOf(name: string, directory: string): string {
    if (this.#builtin(name)) return name.startsWith("node:") ? name : `node:${name}`;
    if (/^(\.{0,2}\/|\w+:)/.test(name)) return new URL(name, `${pathToFileURL(directory)}/`).href;
    return pathToFileURL(this.#resolve(name, [directory], "import")).href;
  }

  #resolve(name: string, directories: string[], kind: Kind): string {
    const isPath = /^(\.{0,2}\/|\.\.?$)/.test(name);
    for (const directory of directories) {
      const found = isPath ? this.#complete(path.resolve(directory, name)) : this.#findPackage(name, path.resolve(directory), kind);
      if (found) return found;
    }
    const hint = `if the build has left it out, ${INCLUDE}`;
    if (listed("dependencies").includes(name)) warnOnce(`the package ${name} is not part of the component: ${INCLUDE}`);
    throw coded(kind === "import" ? "ERR_MODULE_NOT_FOUND" : "MODULE_NOT_FOUND", `Cannot find module '${name}'\n${hint}`);
  }

  #findPackage(name: string, directory: string, kind: Kind): string | undefined {
    const place = path.join(directory, "node_modules", name);
    const variants = this.#names[place];
    const found = variants ? (variants[kind] ?? variants.require ?? variants.import) : this.#complete(place);
    return found ?? (directory === "/" ? undefined : this.#findPackage(name, path.dirname(directory), kind));
  }

  /** The file that a path without an extension, or a directory, stands for. */
  #complete(given: string): string | undefined {
    const first = (stem: string): string | undefined =>
      [stem, ...EXTENSIONS.map((ending) => stem + ending)].find((file) => Object.hasOwn(this.#bundled, file) || isFile(file));
    const found = first(given);
    if (found) return found;
    const main = isFile(`${given}/package.json`) && JSON.parse(textOf(`${given}/package.json`)).main;
    return (main && (first(path.join(given, main)) ?? first(path.join(given, main, "index")))) || first(`${given}/index`);
  }

  #require(file: string): unknown {
    if (this.#modules[file]) return this.#modules[file].exports;
    const bundled = this.#bundled[file];
    if (!bundled) return this.#evaluate(file);
    if (!bundled.require) throw coded("ERR_REQUIRE_ASYNC_MODULE", `${file} has a top-level await; use import()`);
    const exports = bundled.require();
    // The bundle caches the exports of CommonJS, which can still change during a cycle. For an ES module it creates a new object.
    if (exports !== bundled.require()) this.#modules[file] = { id: file, filename: file, exports };
    return exports;
  }

  #evaluate(file: string): unknown {
    if (file.endsWith(".node")) throw unsupported(`the native addon ${file}`);
    // `files` may have the source of a module that is already running.
    const isBundled = !file.endsWith(".json") && listed("bundled files").includes(file);
    if (isBundled) throw unsupported(`a second instance of ${file}`, INCLUDE);
    const module = this.newModule(file);
    const { require } = this.of(file);
    this.#modules[file] = module;
    try {
      if (file.endsWith(".json")) module.exports = JSON.parse(textOf(file));
      else compile(file).call(module.exports, module.exports, require, module, file, path.dirname(file));
    } catch (error) {
      delete this.#modules[file];
      throw error;
    }
    return module.exports;
  }

  async #import(name: string, directory: string): Promise<unknown> {
    const builtin = this.#builtin(name);
    const file = builtin ? name : this.#resolve(name.startsWith("file:") ? fileURLToPath(name) : name, [directory], "import");
    if (!this.#namespaces.has(file)) {
      const pending = this.#bundled[file]?.import?.();
      const exports = pending ?? builtin ?? this.#require(file);
      const isEsModule = Object.hasOwn(this.#bundled, file) && (pending || this.#modules[file]);
      this.#namespaces.set(file, isEsModule ? exports : namespaceOf(exports, file));
    }
    return this.#namespaces.get(file);
  }
}

function namespaceOf(exports: unknown, file: string): unknown {
  const namespace = Object.create(null, { [Symbol.toStringTag]: { value: "Module" }, default: { value: exports, enumerable: true } });
  const names = file.endsWith(".json") ? [] : Object.keys(Object(exports)).filter((name) => name !== "default");
  for (const name of names) Object.defineProperty(namespace, name, { get: () => Object(exports)[name], enumerable: true });
  return namespace;
}

function compile(file: string): (...values: unknown[]) => void {
  const source = textOf(file).replace(/^#!.*/, "");
  try {
    return new Function("exports", "require", "module", "__filename", "__dirname", source) as () => void;
  } catch (error) {
    if (/\.[cm]?ts$/.test(file) || /^(import|export)\b/m.test(source)) throw unsupported(`compiling ${file} at run time`, INCLUDE);
    throw new SyntaxError(`${file}: ${(error as Error).message}`);
  }
}
