/** `shoal componentize`. The program is compiled into the memory of the engine, and none of it runs. */
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { bundle, inSandbox } from "./bundle.ts";
import { install, run } from "./dependencies.ts";
import { BASE_IMAGE, Engine } from "./engine.ts";
import { intlAssets } from "./locales.ts";
import { warnOfUnsupported } from "./unsupported.ts";

/** The arguments of the command. */
type Order = { entry: string; to: string; script: string | null; locales: string[]; preload: boolean };

async function componentize({ entry, to, script, locales, preload }: Order): Promise<void> {
  warnOfUnsupported();
  install();
  if (script) run("npm", "run", "--loglevel=error", "--", script);
  const { code, isStrict, files, lines, ownSources } = await bundle(entry);
  if (existsSync(".env") && files.some((file) => file.includes("node_modules/dotenv"))) {
    console.error("warning: .env is not part of the component; give its values as `env` and `secrets` in the manifest");
  }
  const engine = new Engine(readFileSync(BASE_IMAGE));
  const head = `__host.entry = ${JSON.stringify(inSandbox(entry))}; __host.program = async (require, __exported) => {`;
  try {
    engine.run("program", `${head}${isStrict ? '"use strict";' : ""} const __builtin = require; ${code}}`);
  } catch (error) {
    throw new Error((error as Error).message.replace(/program:(\d+)/, (_, line) => `${files[lines[2 * line - 2]]}:${lines[2 * line - 1]}`));
  }
  engine.addAsset("source files", Buffer.from(files.join("\n")));
  engine.addAsset("source lines", new Uint8Array(lines.buffer));
  for (const [name, data] of intlAssets(code, ownSources, locales)) engine.addAsset(name, data);
  // `shoal dev` must not see half of the file.
  const aside = join(dirname(to), `.${basename(to)}.${process.pid}`);
  mkdirSync(dirname(to), { recursive: true });
  writeFileSync(aside, engine.component(preload));
  renameSync(aside, to);
}

componentize(JSON.parse(process.argv[2])).catch((error) => {
  // esbuild has printed its own errors.
  if (!error.errors) console.error(`error: ${error.message}`);
  process.exitCode = 1;
});
