/** `node:timers` and `node:timers/promises`. */
import { host, type Scope } from "../core/host.ts";
import { requireFunction } from "../core/loop.ts";
import { preparation } from "../core/preload.ts";
import { type AnyFunction, coded } from "../core/support.ts";
import { addTimer, isPending, removeTimer, type Timer, updateTimer } from "../core/timer-queue.ts";

/** The timers that the program has turned into a number. */
const numbered = new Map<number, Timeout>();
let lastNumber = 0;

class Timeout implements Timer {
  dueAt = 0;
  #repeats: boolean;
  #work: (() => void) | undefined;
  #millis: number;
  #scope: Scope | undefined = host.scope();
  #hasRef = true;
  #number = ++lastNumber;

  constructor(callback: AnyFunction, values: unknown[], millis: number, repeats: boolean) {
    requireFunction(callback);
    this.#work = () => callback.apply(this, values);
    this.#millis = millis;
    this.#repeats = repeats;
    preparation?.noteTimer(this);
    this.refresh();
  }

  fire(): void {
    if (this.#repeats) this.refresh();
    else numbered.delete(this.#number);
    host.swapScope(this.#scope);
    this.#work?.();
  }

  refresh(): this {
    if (this.dueAt > 0) removeTimer(this);
    this.dueAt = host.now() + this.#millis;
    if (this.#work) addTimer(this);
    return this;
  }

  close(): this {
    removeTimer(this);
    numbered.delete(this.#number);
    this.#work = undefined;
    return this;
  }

  /** Undocumented, and read by libraries. */
  get _destroyed(): boolean {
    return !this.#work || !isPending(this);
  }

  hasRef(): boolean {
    return this.#hasRef;
  }
  ref(): this {
    this.#hasRef = true;
    updateTimer(this);
    return this;
  }
  unref(): this {
    this.#hasRef = false;
    updateTimer(this);
    return this;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  [Symbol.toPrimitive](): number {
    if (this.#work) numbered.set(this.#number, this);
    return this.#number;
  }
}

const delay = (millis: unknown): number => (Number(millis) >= 1 && Number(millis) < 2 ** 31 ? Math.trunc(Number(millis)) : 1);
const clear = (timer: unknown): void => void (timer instanceof Timeout ? timer : numbered.get(Number(timer)))?.close();

export const timers = {
  setTimeout: (callback: AnyFunction, millis?: unknown, ...values: unknown[]) => new Timeout(callback, values, delay(millis), false),
  setInterval: (callback: AnyFunction, millis?: unknown, ...values: unknown[]) => new Timeout(callback, values, delay(millis), true),
  setImmediate: (callback: AnyFunction, ...values: unknown[]) => new Timeout(callback, values, 0, false),
  clearTimeout: clear,
  clearInterval: clear,
  clearImmediate: clear,
};

type Options = { signal?: AbortSignal; ref?: boolean };

export function abortError(signal?: AbortSignal): Error {
  return Object.assign(coded("ABORT_ERR", "The operation was aborted"), { name: "AbortError", cause: signal?.reason });
}

/** The checks of arguments.ts need globals that do not exist yet when this module loads. */
const invalidOption = (name: string, kind: string): Error => coded("ERR_INVALID_ARG_TYPE", `"${name}" must be ${kind}`, TypeError);

export function requireSignal(signal: unknown): void {
  if (signal !== undefined && !("aborted" in Object(signal))) throw invalidOption("options.signal", "an instance of AbortSignal");
}

function wait(millis: number, value: unknown, options: Options = {}): Promise<unknown> {
  return new Promise((resolve, reject) => {
    if (Object(options) !== options) throw invalidOption("options", "an object");
    const { signal, ref = true } = options;
    requireSignal(signal);
    if (typeof ref !== "boolean") throw invalidOption("options.ref", "a boolean");
    const end = (): void => {
      timer.close();
      signal?.removeEventListener("abort", end);
      signal?.aborted ? reject(abortError(signal)) : resolve(value);
    };
    const timer = new Timeout(end, [], millis, false);
    if (!ref) timer.unref();
    signal?.aborted ? end() : signal?.addEventListener("abort", end);
  });
}

export const timerPromises = {
  setTimeout: (millis?: number, value?: unknown, options?: Options) => wait(delay(millis), value, options),
  setImmediate: (value?: unknown, options?: Options) => wait(0, value, options),
  async *setInterval(millis?: number, value?: unknown, options?: Options): AsyncGenerator<unknown> {
    // The interval continues while the program handles a value, but does not repeat the periods that the sandbox has missed.
    const after = (earlier: number): number => Math.max(earlier + delay(millis), host.now());
    for (let dueAt = after(host.now()); ; dueAt = after(dueAt)) yield wait(Math.max(0, dueAt - host.now()), value, options);
  },
  scheduler: { wait: (millis: number, options?: Options) => wait(delay(millis), undefined, options), yield: () => wait(0, undefined) },
};

export const PROMISIFIED = Symbol.for("nodejs.util.promisify.custom");
for (const name of ["setTimeout", "setImmediate"] as const) Object.assign(timers[name], { [PROMISIFIED]: timerPromises[name] });
