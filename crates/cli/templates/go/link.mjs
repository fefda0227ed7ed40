// Turns build/module.wasm, which Go compiled for WASI 0.1, into a component of the world `service`.
import { readFile, writeFile } from "node:fs/promises";
import { resolve } from "node:path";
import { componentEmbed, componentNew, preview1AdapterReactorPath } from "@bytecodealliance/jco";

const module = await componentEmbed({ binary: await readFile("build/module.wasm"), witPath: resolve("wit"), world: "service" });
const adapter = await readFile(preview1AdapterReactorPath());
await writeFile("build/app.wasm", await componentNew(module, [["wasi_snapshot_preview1", adapter]]));
