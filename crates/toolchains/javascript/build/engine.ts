/** Runs the engine in Node.js, to prepare the memory from which sandboxes start. It gets no setting, time or random number. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { gunzipSync } from "node:zlib";
import { mainModule, PAGE_BYTES, withImage } from "./component.ts";

/** The directory of the toolchain. */
export const TOOLS = fileURLToPath(new URL("..", import.meta.url));

/** The memory with the runtime. */
export const BASE_IMAGE = join(TOOLS, "dist/runtime.image");

interface Exports {
  memory: WebAssembly.Memory;
  _initialize(): void;
  cabi_realloc(old: number, oldLength: number, alignment: number, length: number): number;
  shoal_argument(length: number): number;
  shoal_compile(): number;
  shoal_evaluate(): number;
}

const component = gunzipSync(readFileSync(join(TOOLS, "engine.wasm.gz")));
const module = new WebAssembly.Module(new Uint8Array(mainModule(component)));
const importedFunctions = WebAssembly.Module.imports(module).filter(({ kind }) => kind === "function").length;

/** The script that `Engine.run` compiles. */
export const scriptOf = (body: string): string => `(__host, __data) => {${body}\n}`;

/** An engine of its own, since compiling takes several times the memory of the result. */
let compiler: Engine | undefined;

export class Engine {
  #exports: Exports;
  #hasStarted = false;

  constructor(image?: Uint8Array) {
    const imports: WebAssembly.Imports = {};
    for (const { module: from, name } of WebAssembly.Module.imports(module)) {
      imports[from] ??= {};
      imports[from][name] = (...values: number[]) => this.#answer(from, name, values);
    }
    this.#exports = new WebAssembly.Instance(module, imports).exports as unknown as Exports;
    if (image) {
      this.#exports.memory.grow((image.length - this.memory.length) / PAGE_BYTES);
      this.memory.set(image);
    } else {
      this.#exports._initialize();
    }
    this.#call(this.#exports.shoal_compile, "", "");
    this.#hasStarted = true;
  }

  static compile(script: string, file = "node:internal"): Buffer {
    compiler ??= new Engine();
    return compiler.#call(compiler.#exports.shoal_compile, file, script);
  }

  get memory(): Buffer {
    return Buffer.from(this.#exports.memory.buffer);
  }

  /** Runs `body` with the variables `__host` and `__data`. It keeps the numbers of its lines. */
  run(file: string, body: string, data: Uint8Array | string = ""): void {
    this.#call(this.#exports.shoal_evaluate, Engine.compile(scriptOf(body), file), data);
  }

  /** Adds global `let` variables. */
  declare(names: string[]): void {
    if (names.length > 0) this.#call(this.#exports.shoal_evaluate, Engine.compile(`let ${names}; ${scriptOf("")}`, "node:internal"), "");
  }

  addAsset(name: string, data: Uint8Array): void {
    this.run("node:internal", `__host.assets.set(${JSON.stringify(name)}, __data)`, data);
  }

  component(preload: boolean): Buffer {
    return withImage(component, this.memory, importedFunctions, preload);
  }

  #call(exported: () => number, ...values: (Uint8Array | string)[]): Buffer {
    for (const bytes of values.map((value) => Buffer.from(value))) {
      const start = this.#exports.shoal_argument(bytes.length);
      this.memory.set(bytes, start);
    }
    const reply = exported();
    const [start, length, hasFailed] = new Uint32Array(this.memory.buffer, reply, 3);
    const bytes = Buffer.from(this.memory.subarray(start, start + length));
    if (hasFailed) throw new Error(`${bytes}`);
    return bytes;
  }

  /** All times are zero. QuickJS gets constant hash keys, which each sandbox replaces. Keys of zero would make short strings collide. */
  #answer(from: string, name: string, [first, second]: number[]): unknown {
    if (name === "now") return from.includes("monotonic") ? 0n : this.memory.fill(0, first, first + 12);
    if (name !== "get-random-bytes" || this.#hasStarted) throw new Error(`the engine has called ${name} of ${from} during the build`);
    const start = this.#exports.cabi_realloc(0, 0, 1, Number(first));
    this.memory.set(createHash("shake128", { outputLength: Number(first) }).digest(), start);
    return new Uint32Array(this.memory.buffer, second, 2).set([start, Number(first)]);
  }
}
