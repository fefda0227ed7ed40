/** The table in which runtime/node/loader.ts looks up computed names. It is part of the bundle, so each module has one instance. */
import { join, relative, resolve } from "node:path";
import type { Message, Plugin, PluginBuild } from "esbuild";
import { type Discovery, SCRIPT } from "./discovery.ts";
import { dependenciesOf, inSandbox, installedIn, manifestOf, packageName, packageOf } from "./paths.ts";
import { forDevelopment, nativeAddon, throwing, UNCHECKED } from "./unavailable.ts";

export const TABLE = "shoal:modules";

export class Table {
  #discovery: Discovery;
  /** The files that the program imports by literal names. */
  #imported: ReadonlySet<string>;
  /** The file of each line of the table. */
  #lines: string[] = [];
  /** Files with a top-level `await`. */
  #asynchronous = new Set<string>();
  /** Files that cannot be compiled, with the error. */
  #broken = new Map<string, string>();

  constructor(discovery: Discovery, imported: ReadonlySet<string>) {
    this.#discovery = discovery;
    this.#imported = imported;
  }

  /** A module that the program may never load must not fail the build. Returns whether another attempt avoids some of the errors. */
  tolerate(errors: Message[]): boolean {
    const before = this.#asynchronous.size + this.#broken.size;
    for (const { location, text } of errors) {
      if (location?.file.endsWith(TABLE)) {
        const file = this.#lines[location.line - 2];
        if (text.includes("top-level await")) this.#asynchronous.add(file);
        else this.#broken.set(file, `${file}: ${text}`);
      } else if (location && !this.#imported.has(location.file)) {
        this.#broken.set(location.file, `${location.file}:${location.line}: ${text}`);
      }
    }
    return this.#asynchronous.size + this.#broken.size > before;
  }

  /** esbuild does not always reject the `require` of a module with a top-level `await`. Returns whether `code` has such a call. */
  requiresAsynchronous(code: string): boolean {
    const before = this.#asynchronous.size;
    for (const [, path] of code.matchAll(/^var \S+ = __esm\d*\(\{\n {2}async (".*")\(\) \{$/gm)) {
      const file = this.#lines.find((file) => JSON.stringify(file) === path);
      if (file) this.#asynchronous.add(file);
    }
    return this.#asynchronous.size > before;
  }

  plugin(): Plugin {
    const project = manifestOf(".");
    const tools = Object.keys(project.devDependencies ?? {}).filter(
      (name) => !dependenciesOf(project).includes(name) && !this.#importsPackage(name),
    );
    const setup = (bundler: PluginBuild): void => {
      bundler.onResolve({ filter: /^[^./]/ }, ({ path, importer }) => {
        if (path === TABLE) return { path, namespace: "table" };
        const isForTool =
          tools.includes(packageName(path)) && importer && !packageOf(importer) && !this.#imported.has(relative(".", importer));
        return isForTool ? forDevelopment(path) : undefined;
      });
      bundler.onLoad({ filter: /./, namespace: "table" }, async () => ({ contents: await this.#source(bundler), resolveDir: "." }));
      if (this.#broken.size === 0) return;
      bundler.onLoad({ filter: /./, namespace: "file" }, ({ path }) => {
        const error = this.#broken.get(relative(".", path));
        return error ? { contents: `throw new SyntaxError(${JSON.stringify(error)}); module.exports = {};` } : undefined;
      });
    };
    return { name: "table", setup };
  }

  async #source(bundler: PluginBuild): Promise<string> {
    const files = new Map<string, string | undefined>([...this.#discovery.modules].map((file) => [file, undefined]));
    const names: Record<string, Record<string, string>> = {};
    for (const { specifier, directory, kind, isGuess } of this.#discovery.named.values()) {
      const options = { kind: kind === "import" ? "dynamic-import" : "require-call", resolveDir: resolve(directory) } as const;
      const found = await bundler.resolve(specifier, { ...options, pluginData: UNCHECKED });
      if (found.errors.length > 0 || found.namespace !== "file") continue;
      const [file, key] = [relative(".", found.path), inSandbox(join(`${installedIn(directory, packageName(specifier))}`, specifier))];
      // A guess does not justify the second variant of a package that has both formats.
      if (isGuess && this.#importsPackage(specifier) && !this.#imported.has(file)) continue;
      names[key] = { ...names[key], [kind]: inSandbox(file) };
      if (SCRIPT.test(file) || /\.(json|node)$/.test(file)) files.set(file, nativeAddon(specifier, found.path));
      else this.#discovery.data.add(file);
    }
    this.#lines = [...files.keys()].sort();
    const rows = this.#lines.map((file) => `${JSON.stringify(inSandbox(file))}: { ${this.#loaders(file, files.get(file))} },`);
    return ["__host.addModules({", ...rows, `}, ${JSON.stringify(names)});`].join("\n");
  }

  #importsPackage(name: string): boolean {
    return [...this.#imported].some((file) => file.includes(`node_modules/${name}/`));
  }

  #loaders(file: string, refusal: string | undefined): string {
    const path = JSON.stringify(resolve(file));
    if (refusal) return `require() { ${throwing(refusal)} }`;
    return this.#asynchronous.has(file) ? `import: () => import(${path})` : `require: () => require(${path})`;
  }
}
