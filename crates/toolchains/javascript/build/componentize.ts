/** `shoal componentize`. The program is compiled into the memory of the engine, and none of it runs. */
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { gzipSync } from "node:zlib";
import { formatMessages } from "esbuild";
import { bundle } from "./bundle.ts";
import { install, run } from "./dependencies.ts";
import { BASE_IMAGE, Engine, scriptOf } from "./engine.ts";
import { intlAssets } from "./locales.ts";
import { reportSubstitutions } from "./passwords.ts";
import { dependenciesOf, inSandbox, manifestOf } from "./paths.ts";
import { warnOfUnsupported } from "./unsupported.ts";

/** The arguments of the command. */
type Order = { entry: string; to: string; script: string | null; locales: string[]; include: string[]; preload: boolean };

const ERRORS_MAX = 6;

/** The same as in runtime/core/sources.ts. */
const SOURCE_BLOCK_BYTES = 64 << 10;

function* sourceAssets(script: Buffer): Generator<[string, Uint8Array]> {
  for (let at = 0; at < script.length; at += SOURCE_BLOCK_BYTES)
    yield [`source/${at / SOURCE_BLOCK_BYTES}`, gzipSync(script.subarray(at, at + SOURCE_BLOCK_BYTES))];
}

function* fileAssets(files: string[]): Generator<[string, Uint8Array]> {
  const contents = files.map((file) => [inSandbox(file), readFileSync(file)] as const);
  yield ["packed files", gzipSync(JSON.stringify(contents.map(([path, content]) => [path, content.length])))];
  for (const [path, content] of contents) yield [`file${path}`, gzipSync(content)];
}

async function componentize({ entry, to, script, locales, include, preload }: Order): Promise<void> {
  warnOfUnsupported();
  install();
  if (script) run("npm", "run", "--loglevel=error", "--", script);
  const { code, globals, files, lines, ownSources, data, bundled, additions } = await bundle(entry, include);
  reportSubstitutions();
  if (additions.length > 0) console.error(`note: the program loads modules by computed names, so it includes ${additions.join(", ")}`);
  if (existsSync(".env") && files.some((file) => file.includes("node_modules/dotenv"))) {
    console.error("warning: .env is not part of the component; give its values as `env` and `secrets` in the manifest");
  }
  const engine = new Engine(readFileSync(BASE_IMAGE));
  engine.declare(globals);
  const head = `__host.entry = ${JSON.stringify(inSandbox(entry))}; __host.program = async (require, __exported) => {`;
  const body = `${head} const __builtin = require; ${code}}`;
  try {
    engine.run("program", body);
  } catch (error) {
    throw new Error((error as Error).message.replace(/program:(\d+)/, (_, line) => `${files[lines[2 * line - 2]]}:${lines[2 * line - 1]}`));
  }
  engine.addAsset("source files", Buffer.from(files.join("\n")));
  engine.addAsset("source lines", new Uint8Array(lines.buffer));
  engine.addAsset("bundled files", Buffer.from(bundled.map(inSandbox).join("\n")));
  engine.addAsset("dependencies", Buffer.from(dependenciesOf(manifestOf(".")).join("\n")));
  for (const assets of [sourceAssets(Buffer.from(scriptOf(body))), fileAssets(data), intlAssets(code, ownSources, locales)])
    for (const [name, content] of assets) engine.addAsset(name, content);
  // `shoal dev` must not see half of the file.
  const aside = join(dirname(to), `.${basename(to)}.${process.pid}`);
  mkdirSync(dirname(to), { recursive: true });
  writeFileSync(aside, engine.component(preload));
  renameSync(aside, to);
}

componentize(JSON.parse(process.argv[2])).catch(async (error) => {
  const messages =
    error.errors && (await formatMessages(error.errors.slice(0, ERRORS_MAX), { kind: "error", color: process.stderr.isTTY }));
  console.error(messages ? messages.join("").trimEnd() : `error: ${error.message}`);
  process.exitCode = 1;
});
