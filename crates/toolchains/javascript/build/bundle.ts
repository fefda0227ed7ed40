/** Joins the files of a program into the body of one function, with modules resolved as in Node.js. */
import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { builtinModules, SourceMap } from "node:module";
import { dirname, extname, relative, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import {
  type BuildFailure,
  type BuildOptions,
  build,
  type Loader,
  type Metafile,
  type OnLoadResult,
  type Plugin,
  transform,
} from "esbuild";
import { adapted } from "./adaptations.ts";
import { Discovery } from "./discovery.ts";
import { origins } from "./origins.ts";
import { withCompiledHashing } from "./passwords.ts";
import { inSandbox, packageOf, withSandboxPaths } from "./paths.ts";
import { withCompiledSqlite } from "./sqlite.ts";
import { withOwnModes } from "./strictness.ts";
import { Script } from "./syntax.ts";
import { TABLE, Table } from "./table.ts";
import { requireAvailable, unavailableModules } from "./unavailable.ts";
import { withoutUndiciParser } from "./undici.ts";

export interface Bundle {
  /** It calls `require` and `__builtin` for built-in modules, and gives the exports of the entry to `__exported`. */
  code: string;
  /** The variables that must be declared for the code. */
  globals: string[];
  files: string[];
  /** For each line of the code: the index of its file, and its line there. */
  lines: Uint32Array;
  /** The texts of the files outside of node_modules. */
  ownSources: string[];
  /** The files that the program can read without `files` in its manifest. */
  data: string[];
  /** The files that the code contains. `files` has their originals instead, if they have source maps. */
  bundled: string[];
  /** The directories, files and packages that are included only because a computed name may refer to them. */
  additions: string[];
}

type Output = { script: Script; map: string; metafile: Metafile };

const ROOT = "<stdin>";

/** Modules that are loaded by a computed name can load others that way. */
const DISCOVERY_ROUNDS_MAX = 4;

const builtins: Plugin = {
  name: "builtins",
  setup(bundler) {
    bundler.onResolve({ filter: new RegExp(`^(node:.*|${builtinModules.join("|")})$`) }, ({ path }) => ({
      path: path.replace("node:", ""),
      namespace: "node",
    }));
    bundler.onLoad({ filter: /./, namespace: "node" }, ({ path }) => ({
      contents: `module.exports = __builtin(${JSON.stringify(`node:${path}`)});`,
    }));
  },
};

/** esbuild prefers TypeScript for a name without an extension. In a file of JavaScript, the name means what Node.js would load. */
const extensions: Plugin = {
  name: "extensions",
  setup(bundler) {
    bundler.onResolve({ filter: /^\.\.?(\/|$)/, namespace: "file" }, ({ path, importer, kind, resolveDir }) => {
      if (/\.[cm]?tsx?$/.test(importer) || packageOf(importer)) return undefined;
      const isFile = (ending: string): boolean => !!statSync(resolve(resolveDir, path + ending), { throwIfNoEntry: false })?.isFile();
      if (isFile("")) return undefined;
      const hasRival = [".ts", ".tsx", ".jsx", ".css"].some((ending) => isFile(ending) || isFile(`/index${ending}`));
      const ending = hasRival && [".js", ".json", ...(isFile("/package.json") ? [] : ["/index.js", "/index.json"])].find(isFile);
      return ending ? bundler.resolve(path + ending, { kind, resolveDir, importer }) : undefined;
    });
  },
};

/** esbuild does not follow a `require` that the file declares. */
function withPlainRequire(_path: string, source: string): string {
  return source.replace(/^(const|let|var) require = (\w+\.)?createRequire\(import\.meta\.url\);?$/m, ";");
}

/** As in Node.js, a stack names the installed file of a package: the sources in its map are rarely there. */
function withoutSourceMap(path: string, source: string): string {
  return path.includes("/node_modules/") ? source.replace(/\n\/\/# sourceMappingURL=.*\s*$/, "\n") : source;
}

const CHANGES = [
  withPlainRequire,
  withSandboxPaths,
  withCompiledHashing,
  withCompiledSqlite,
  adapted,
  withoutSourceMap,
  withoutUndiciParser,
];

const CHECKS_WEBASSEMBLY = /typeof[\s(]*WebAssembly|\.WebAssembly|["']WebAssembly["']|try\s*\{[^}]{0,400}WebAssembly\./;

/** For all passes of the bundler, by path. */
const located = new Map<string, Promise<OnLoadResult | undefined>>();

/** Gives each file its own `__dirname`, `import.meta` and `require.main`, and a `WebAssembly` that explains its absence. */
function locations(entry: string): Plugin {
  const locate = async (path: string): Promise<OnLoadResult | undefined> => {
    const original = readFileSync(path, "utf8");
    const source = CHANGES.reduce((text, change) => change(path, text), original);
    const loader = (/\.[cm]?([jt]sx?)$/.exec(path)?.[1] ?? "js") as Loader;
    const assumesWebAssembly = source.includes("WebAssembly.") && !CHECKS_WEBASSEMBLY.test(source);
    if (!assumesWebAssembly && !/__dirname|__filename|import\.meta|require\.main|module\.parent/.test(source))
      return source === original ? undefined : { contents: source, loader };
    const [filename, main] = [inSandbox(path), path === entry];
    const meta = { url: pathToFileURL(filename).href, filename, dirname: dirname(filename), main };
    const values = {
      __filename: filename,
      __dirname: meta.dirname,
      "import.meta": meta,
      // A file with the syntax of an ES module has no `module`.
      ...((main || /^(import|export)\s/m.test(source)) && { "module.parent": main ? null : {} }),
      "require.main": {},
      "require.main.filename": inSandbox(entry),
      "require.main.path": dirname(inSandbox(entry)),
    };
    const define = {
      ...Object.fromEntries(Object.entries(values).map(([name, value]) => [name, JSON.stringify(value)])),
      ...(main && { "require.main": "module" }),
      ...(assumesWebAssembly && { WebAssembly: "__host.webAssembly" }),
      "import.meta.resolve": "require.resolveImport",
    };
    const tsconfigRaw = loader.startsWith("ts") && existsSync("tsconfig.json") ? readFileSync("tsconfig.json", "utf8") : undefined;
    const { code } = await transform(source, {
      define,
      loader,
      tsconfigRaw,
      jsx: "preserve",
      keepNames: true,
      sourcefile: path,
      sourcemap: "inline",
      platform: "node",
    });
    return { contents: code, loader: loader.endsWith("x") ? "jsx" : "js" };
  };
  return {
    name: "locations",
    setup(bundler) {
      // `require(__dirname + "/name")` becomes a literal path of the sandbox. A file that the project lacks may come from `files`.
      bundler.onResolve({ filter: /^\/app\// }, async ({ path, kind, namespace }) => {
        if (namespace !== "file" || kind === "import-statement") return undefined;
        const found = await bundler.resolve(`./${relative("/app", path)}`, { kind, resolveDir: resolve(".") });
        return found.errors.length > 0 ? { path, external: true } : found;
      });
      bundler.onLoad({ filter: /(\.[cm]?[jt]sx?|\/[^./]+)$/, namespace: "file" }, ({ path }) => {
        if (!located.has(path)) located.set(path, locate(path));
        return located.get(path)?.catch((error) => (error.errors ? { errors: error.errors } : Promise.reject(error)));
      });
    },
  };
}

async function link(entry: string, table?: Table): Promise<Output> {
  const contents = `${table ? `import "${TABLE}";` : ""} import * as entry from ${JSON.stringify(resolve(entry))}; __exported(entry);`;
  const options = {
    stdin: { contents, resolveDir: "." },
    bundle: true,
    platform: "node",
    // By default, packages would get their variant for bundlers.
    conditions: ["module-sync"],
    mainFields: ["main"],
    target: "es2024",
    keepNames: true,
    sourcemap: "external",
    sourcesContent: false,
    outfile: "program.js",
    write: false,
    metafile: true,
    logLevel: "silent",
    plugins: [builtins, ...(table ? [table.plugin()] : []), extensions, unavailableModules, locations(resolve(entry))],
  } satisfies BuildOptions;
  try {
    // Only the one format has `await` at the top level, and only the other the syntax of sloppy mode.
    const { outputFiles, metafile } = await build({ ...options, format: "esm" }).catch((strict: BuildFailure) =>
      strict.errors?.some(({ text }) => text.includes("due to strict mode"))
        ? build({ ...options, format: "cjs" }).catch((sloppy) => Promise.reject(table ? strict : sloppy))
        : Promise.reject(strict),
    );
    const [map, code] = outputFiles.map((file) => file.text);
    if (table?.requiresAsynchronous(code)) return link(entry, table);
    return { script: parsed(withModuleObjects(withChosenExports(withExtensions(code))), map, metafile), map, metafile };
  } catch (error) {
    if (!table?.tolerate((error as BuildFailure).errors ?? [])) throw error;
    return link(entry, table);
  }
}

/** esbuild does not check regular expressions, so its output can have a syntax error. */
function parsed(code: string, map: string, { inputs }: Metafile): Script {
  try {
    return new Script(code, new Set(Object.keys(inputs)), inSandbox);
  } catch (error) {
    const { loc, message } = Object(error);
    if (!loc) throw error;
    const { originalSource: file, originalLine } = Object(new SourceMap(JSON.parse(map)).findEntry(loc.line - 1, loc.column));
    const lineText = existsSync(file) ? readFileSync(file, "utf8").split("\n")[originalLine] : "";
    const [text, location] = [message.replace(/ \(\d+:\d+\)$/, ""), { file, line: originalLine + 1, lineText }];
    throw Object.assign(new Error(text), { errors: [{ text, location }] });
  }
}

export async function bundle(given: string, include: string[]): Promise<Bundle> {
  const found = [given, `${given}.js`, `${given}.ts`].find(existsSync);
  if (!found) throw new Error(`${given} does not exist; name the file that Node.js would run`);
  if (!/^(\.[cm]?[jt]sx?)?$/.test(extname(found))) throw new Error(`${given} is neither JavaScript nor TypeScript`);
  const settings = existsSync("tsconfig.json") && found.endsWith("ts") ? readFileSync("tsconfig.json", "utf8") : "";
  if (/^\s*"emitDecoratorMetadata": *true/m.test(settings)) {
    throw new Error("`emitDecoratorMetadata` needs tsc: name its output, as in `shoal componentize dist/main.js --run build`");
  }
  const entry = relative(".", realpathSync(found));
  const discovery = new Discovery(entry, include);
  let output = await link(entry);
  requireAvailable(output.metafile, ROOT);
  const { inputs } = output.metafile;
  const table = new Table(discovery, new Set(Object.keys(inputs)));
  for (let round = 0; round < DISCOVERY_ROUNDS_MAX && discovery.extend(output.script.facts); round++) output = await link(entry, table);

  const files = Object.keys(output.metafile.inputs).filter(existsSync);
  const own = files.filter((path) => !packageOf(path));
  const sections = output.script.editedSections();
  const { files: sources, lines } = origins(sections.join(""), JSON.parse(output.map), ROOT);
  return {
    ...withOwnModes(sections, lines),
    files: sources,
    ownSources: own.map((path) => readFileSync(path, "utf8")),
    data: [...discovery.data].sort(),
    bundled: files,
    additions: additions(
      own,
      [...discovery.named.values()].map(({ specifier }) => specifier),
      Object.keys(inputs),
    ),
  };
}

function additions(own: string[], packages: string[], imported: string[]): string[] {
  const paths = own.filter((path) => !imported.includes(path)).map((path) => (path.includes("/") ? `${dirname(path)}/` : path));
  const names = packages.filter((name) => !imported.some((path) => path.includes(`node_modules/${name}/`)));
  const outermost = paths.filter((path) => !paths.some((other) => other !== path && other.endsWith("/") && path.startsWith(other)));
  return [...new Set([...outermost.sort(), ...names.sort()])];
}

/** For `require("./routes/" + name)` esbuild makes a table, and looks only for the exact name of a file. */
function withExtensions(code: string): string {
  const lookup = '["", ".js", ".json", "/index.js"].map((ending) => $2[$3 + ending]).find(Boolean)';
  return code.replace(/^(var __glob = .*\n.* = )(\w+)\[(\w+)\]/m, `$1${lookup}`);
}

/** As in Node.js, `require` of an ES module gives its export with the name "module.exports", if it has that export. */
function withChosenExports(code: string): string {
  return code.replace(/^var __toCommonJS\d* = \((\w+)\) => /m, '$&"module.exports" in $1 ? $1["module.exports"] : ');
}

/** The `module` of esbuild has only `exports`. Its helper gets an object whose only key is the path of the file. */
function withModuleObjects(code: string): string {
  return code.replace(/^var __commonJS\d* = \((\w+),.*?^\};/ms, (helper, bodies) =>
    helper
      .replace("try {", "const outer = __host.module; try {")
      .replace("{ exports: {} }", `__host.module = __host.newModule(Object.keys(${bodies})[0])`)
      .replace(/\n\};$/, " finally { __host.module = outer; }$&"),
  );
}
