/** What `WebAssembly` means in a file that does not check for it (build/bundle.ts). Other files must find it undefined, to use their fallback. */
import { coded, UPSTREAM } from "../core/support.ts";

/** It is not logged, because packages try WebAssembly while they load, and many never need the result. */
const refusal = (): Error =>
  coded("ERR_NOT_SUPPORTED", `WebAssembly is not available in Shoal: use a package of pure JavaScript, or ${UPSTREAM}`);

/** Fails only the code that waits for it. The promises that `then` derives have the same class. */
class Refused extends Promise<never> {
  constructor(start: ConstructorParameters<typeof Promise<never>>[0]) {
    super(start);
    Refused.#withoutSpecies(() => super.catch(() => {}));
  }

  static #isPlain = false;

  static #withoutSpecies(work: () => void): void {
    Refused.#isPlain = true;
    work();
    Refused.#isPlain = false;
  }

  static override get [Symbol.species](): PromiseConstructor {
    return Refused.#isPlain ? Promise : (Refused as PromiseConstructor);
  }
}

const rejecting = (): Promise<never> => Refused.reject(refusal());

function throwing(): never {
  throw refusal();
}

export const webAssembly = {
  ...Object.fromEntries(["compile", "compileStreaming", "instantiate", "instantiateStreaming"].map((name) => [name, rejecting])),
  ...Object.fromEntries(["Global", "Instance", "Memory", "Module", "Table"].map((name) => [name, throwing])),
  ...Object.fromEntries(["CompileError", "LinkError", "RuntimeError"].map((name) => [name, class extends Error {}])),
  validate: (): boolean => false,
};
