/** Joins the files of a program into the body of one function, with modules resolved as in Node.js. */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { builtinModules, SourceMap } from "node:module";
import { dirname, extname, join, relative, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { type BuildFailure, type BuildOptions, build, type Loader, type OnLoadResult, type Plugin, transform } from "esbuild";
import { requireAvailable, unavailableModules } from "./unavailable.ts";

export interface Bundle {
  /** It calls `require` and `__builtin` for built-in modules, and gives the exports of the entry to `__exported`. */
  code: string;
  /** Not for a program in CommonJS, which may rely on that. */
  isStrict: boolean;
  files: string[];
  /** For each line of the code: the index of its file, and its line there. */
  lines: Uint32Array;
  /** The texts of the files outside of node_modules. */
  ownSources: string[];
}

const ROOT = "<stdin>";

/** Where the running program finds `file`. */
export const inSandbox = (file: string): string => join("/app", relative(".", file));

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

const VIEW_ENGINES = ["ejs", "hbs", "jade", "pug", "twig"];

/** Rewrites two usual ways to load a module, which esbuild does not follow. */
function withPlainRequires(path: string, source: string): string {
  if (!path.endsWith("/express/lib/view.js"))
    return source.replace(/^(const|let|var) require = (\w+\.)?createRequire\(import\.meta\.url\);?$/m, ";");
  const listed = existsSync("package.json") ? readFileSync("package.json", "utf8") : "";
  const choices = VIEW_ENGINES.filter((name) => listed.includes(`"${name}":`)).map((name) => `mod === "${name}" ? require("${name}") : `);
  return source.replace("require(mod)", `(${choices.join("")}$&)`);
}

const OVERFLOW_CHECK = /"Maximum call stack size exceeded" ===\s+[\w$]+\.message/g;

/**
 * React catches a full stack, and renders the rest in a new task. That loses elements, or never ends if the stack is full again while it
 * creates the task. The stack of a sandbox is full sooner than that of Node.js, so the render fails with the `RangeError` instead.
 */
function withoutOverflowRecovery(path: string, source: string): string {
  return /\/react-dom[^/]*\/cjs\//.test(path) ? source.replace(OVERFLOW_CHECK, (check) => `(false && ${check})`) : source;
}

/** As in Node.js, a stack names the installed file of a package: the sources in its map are rarely there. */
function withoutSourceMap(path: string, source: string): string {
  return path.includes("/node_modules/") ? source.replace(/\n\/\/# sourceMappingURL=.*\s*$/, "\n") : source;
}

/** Gives each file its own `__dirname`, `import.meta` and `require.main`. */
function locations(entry: string): Plugin {
  const locate = async (path: string): Promise<OnLoadResult | undefined> => {
    const original = readFileSync(path, "utf8");
    const source = [withPlainRequires, withoutOverflowRecovery, withoutSourceMap].reduce((text, change) => change(path, text), original);
    const loader = (/\.[cm]?([jt]sx?)$/.exec(path)?.[1] ?? "js") as Loader;
    if (!/__dirname|__filename|import\.meta|require\.main|module\.parent/.test(source))
      return source === original ? undefined : { contents: source, loader };
    const [filename, main] = [inSandbox(path), path === entry];
    const meta = { url: pathToFileURL(filename).href, filename, dirname: dirname(filename), main };
    const values = {
      __filename: filename,
      __dirname: meta.dirname,
      "import.meta": meta,
      "module.parent": main ? null : {},
      "require.main": {},
      "require.main.filename": inSandbox(entry),
      "require.main.path": dirname(inSandbox(entry)),
    };
    const define = {
      ...Object.fromEntries(Object.entries(values).map(([name, value]) => [name, JSON.stringify(value)])),
      ...(main && { "require.main": "module" }),
    };
    const tsconfigRaw = loader.startsWith("ts") && existsSync("tsconfig.json") ? readFileSync("tsconfig.json", "utf8") : undefined;
    const { code } = await transform(source, {
      define,
      loader,
      tsconfigRaw,
      jsx: "preserve",
      sourcefile: path,
      sourcemap: "inline",
      platform: "node",
    });
    return { contents: code, loader: loader.endsWith("x") ? "jsx" : "js" };
  };
  return {
    name: "locations",
    setup: (bundler) =>
      bundler.onLoad({ filter: /(\.[cm]?[jt]sx?|\/[^./]+)$/, namespace: "file" }, ({ path }) =>
        locate(path).catch((error) => (error.errors ? { errors: error.errors } : Promise.reject(error))),
      ),
  };
}

export async function bundle(entry: string): Promise<Bundle> {
  const found = [entry, `${entry}.js`, `${entry}.ts`].find(existsSync);
  if (!found) throw new Error(`${entry} does not exist; name the file that Node.js would run`);
  if (!/^(\.[cm]?[jt]sx?)?$/.test(extname(found))) throw new Error(`${entry} is neither JavaScript nor TypeScript`);
  const options = {
    stdin: { contents: `import * as entry from ${JSON.stringify(resolve(found))}; __exported(entry);`, resolveDir: "." },
    bundle: true,
    platform: "node",
    // Without this, packages get the variant for bundlers.
    conditions: [],
    target: "es2024",
    supported: { "dynamic-import": false },
    keepNames: true,
    sourcemap: "external",
    sourcesContent: false,
    outfile: "program.js",
    write: false,
    metafile: true,
    plugins: [builtins, unavailableModules, locations(realpathSync(found))],
  } satisfies BuildOptions;
  // Only the one format has `await` at the top level, and only the other the syntax of sloppy mode.
  const { outputFiles, metafile } = await build({ ...options, format: "esm", logLevel: "silent" }).catch(({ message }: BuildFailure) =>
    build({ ...options, format: message.includes("due to strict mode") ? "cjs" : "esm", logLevel: "error" }),
  );
  requireAvailable(metafile, ROOT);
  const [map, code] = outputFiles.map((file) => file.text);
  const own = Object.keys(metafile.inputs).filter((path) => !path.includes("node_modules/") && existsSync(path));
  if (
    /^\s*"emitDecoratorMetadata": *true/m.test(
      existsSync("tsconfig.json") && found.endsWith("ts") ? readFileSync("tsconfig.json", "utf8") : "",
    )
  ) {
    throw new Error("`emitDecoratorMetadata` needs tsc: name its output, as in `shoal componentize dist/main.js --run build`");
  }
  return {
    code: withExtensions(code),
    isStrict: own.some((path) => metafile.inputs[path].format === "esm"),
    ownSources: own.map((path) => readFileSync(path, "utf8")),
    ...origins(code, new SourceMap(JSON.parse(map))),
  };
}

/** For `require("./routes/" + name)` esbuild makes a table, and looks only for the exact name of a file. */
function withExtensions(code: string): string {
  const lookup = '["", ".js", ".json", "/index.js"].map((ending) => $2[$3 + ending]).find(Boolean)';
  return code.replace(/^(var __glob = .*\n.* = )(\w+)\[(\w+)\]/m, `$1${lookup}`);
}

function origins(code: string, map: SourceMap): Pick<Bundle, "files" | "lines"> {
  const files = map.payload.sources;
  const indexes = new Map(files.map((file, index) => [file, file === ROOT ? -1 : index]));
  const lines = code.split("\n").flatMap((line, number) => {
    const { originalSource, originalLine } = Object(map.findEntry(number, line.search(/\S|$/)));
    return [indexes.get(originalSource) ?? -1, originalLine + 1];
  });
  return { files, lines: Uint32Array.from(lines) };
}
