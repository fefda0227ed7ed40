// Bundles the module in the first argument and turns it into app.wasm. Writes only build/ and app.wasm.
import { mkdir, readFile, readdir, rename, writeFile } from "node:fs/promises";
import { SourceMap } from "node:module";
import { componentize } from "@bytecodealliance/componentize-js";
import { build } from "esbuild";

try {
  const { code, map, interfaces } = await bundle(process.argv[2]);
  const host = await readFile("tools/host.js", "utf8");
  await copyWit(interfaces);
  // The bundle starts on line 1, as its source map says. As a function it can be evaluated again.
  const parts = [
    `async function load(exported) { ${code}}`,
    `const origins = ${JSON.stringify(origins(code, map))};`,
    ...interfaces.map((name, index) => `import * as __wasi${index} from "${name}@0.2.10";`),
    host,
  ];
  await writeFile("build/bundle.js", parts.join("\n"));
  const { component } = await componentize({ sourcePath: "build/bundle.js", witPath: "build/wit", worldName: "service" });
  await writeFile("build/app.wasm", component);
  await rename("build/app.wasm", "app.wasm");
} catch (error) {
  // esbuild has printed its own errors.
  if (!error.errors) console.error(error.message);
  process.exitCode = 1;
}

// Adapts the world to the tool. Its engine exports the handler only as WASI 0.2.10, which is compatible. It fails on
// unstable functions and on sockets, so the world keeps only the interfaces that the code imports.
async function copyWit(interfaces) {
  const imports = [...new Set(["wasi:cli/environment", ...interfaces])].map((name) => `import ${name}@0.2.10;`);
  await mkdir("build/wit/deps", { recursive: true });
  for (const file of await readdir("wit", { recursive: true })) {
    if (!file.endsWith(".wit")) continue;
    const text = (await readFile(`wit/${file}`, "utf8")).replaceAll("0.2.12", "0.2.10").replace(/@unstable.*\n.*: func.*/g, "");
    await writeFile(`build/wit/${file}`, file === "shoal.wit" ? text.replaceAll("include imports;", imports.join("\n")) : text);
  }
}

async function bundle(entry) {
  // A function cannot import, so `wasi:…` modules are imported beside it.
  const interfaces = [];
  const setup = (plugin) => {
    plugin.onResolve({ filter: /^wasi:/ }, ({ path }) => ({ path: path.split("@")[0], namespace: "wasi" }));
    plugin.onLoad({ filter: /./, namespace: "wasi" }, ({ path }) => ({ contents: `module.exports = __wasi${interfaces.push(path) - 1};` }));
  };
  const { outputFiles } = await build({
    stdin: { contents: `import app from "./${entry}"; exported(app);`, resolveDir: "." },
    bundle: true,
    format: "esm",
    target: "es2022",
    conditions: ["worker"],
    sourcemap: "external",
    outfile: "bundle.js",
    write: false,
    plugins: [{ name: "wasi", setup }],
  });
  const text = (suffix) => outputFiles.find((file) => file.path.endsWith(suffix)).text;
  return { code: text(".js"), map: new SourceMap(JSON.parse(text(".map"))), interfaces };
}

// For each line of the bundle: the index of its source file, and its line there.
function origins(code, map) {
  const files = map.payload.sources;
  const indexes = new Map(files.map((file, index) => [file, index]));
  const entries = code.split("\n").map((line, number) => map.findEntry(number, line.search(/\S|$/)));
  return {
    files,
    file: entries.map((entry) => indexes.get(entry.originalSource) ?? -1),
    line: entries.map((entry) => (entry.originalLine ?? 0) + 1),
  };
}
