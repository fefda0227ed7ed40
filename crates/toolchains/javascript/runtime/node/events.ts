/** `node:events`: what the package `events` lacks. */
import { EventEmitter } from "node:events";
import { inspect } from "node-inspect-extracted";
import { nextTick } from "../core/loop.ts";
import { type AnyFunction, coded } from "../core/support.ts";
import { listenersOf } from "../web/listeners.ts";
import { integer, invalidType, requireType } from "./arguments.ts";
import { abortError, requireSignal } from "./timers.ts";

type Name = string | symbol;
type Source = EventEmitter | EventTarget;
type Options = { signal?: AbortSignal; close?: Name[]; highWaterMark?: number; lowWaterMark?: number };
type Emitter = EventEmitter & { _events?: Record<Name, AnyFunction | AnyFunction[]>; [CAPTURES]?: boolean; [ON_REJECTION]?: AnyFunction };

const CAPTURES = Symbol("captures");
const MONITOR = Symbol("events.errorMonitor");
const ON_REJECTION = Symbol.for("nodejs.rejection");

const prototype = EventEmitter.prototype as Emitter;
const { init } = EventEmitter as unknown as { init(): void };
const limits = new WeakMap<object, number>();

const isEmitter = (source: Source): source is EventEmitter => typeof Object(source).on === "function";

function emit(this: Emitter, name: Name, ...values: unknown[]): boolean {
  const all = this._events;
  if (name === "error") {
    if (all?.[MONITOR]) this.emit(MONITOR, ...values);
    if (!all?.error) throw values[0] instanceof Error ? values[0] : unhandled(values[0]);
  }
  const found = all?.[name];
  if (found === undefined) return false;
  if (typeof found === "function") {
    const result = found.apply(this, values);
    if (result && this[CAPTURES]) capture(this, result, name, values);
    return true;
  }
  const listeners = found.slice();
  for (let at = 0; at < listeners.length; at++) {
    const result = listeners[at].apply(this, values);
    if (result && this[CAPTURES]) capture(this, result, name, values);
  }
  return true;
}

function unhandled(context: unknown): Error {
  let shown = context;
  try {
    shown = inspect(context);
  } catch {}
  return Object.assign(coded("ERR_UNHANDLED_ERROR", `Unhandled error. (${shown})`), { context });
}

/** Turns the rejection of a listener's promise into an error of the emitter. */
function capture(emitter: Emitter, result: unknown, name: Name, values: unknown[]): void {
  const report = (error: unknown): unknown => {
    if (typeof emitter[ON_REJECTION] === "function") return emitter[ON_REJECTION](error, name, ...values);
    // A listener of errors may reject too.
    emitter[CAPTURES] = false;
    try {
      return emitter.emit("error", error);
    } finally {
      emitter[CAPTURES] = true;
    }
  };
  try {
    const { then } = Object(result);
    if (typeof then === "function") then.call(result, undefined, (error: unknown) => nextTick(report, error));
  } catch (error) {
    emitter.emit("error", error);
  }
}

/** Collects listeners, so that one call removes them all. */
class Subscription {
  #removals: (() => unknown)[] = [];

  add(source: Source, name: Name, listener: AnyFunction): void {
    if (isEmitter(source)) {
      source.on(name, listener);
      this.#removals.push(() => source.removeListener(name, listener));
    } else if (typeof Object(source).addEventListener === "function") {
      source.addEventListener(name as string, listener);
      this.#removals.push(() => source.removeEventListener(name as string, listener));
    } else throw invalidType("emitter", "an instance of EventEmitter", source);
  }

  /** The event `name`, and the errors that end the wait for it. */
  watch(source: Source, name: Name, signal: AbortSignal | undefined, receive: (values: unknown[]) => void, fail: AnyFunction): void {
    requireSignal(signal);
    if (signal?.aborted) throw abortError(signal);
    this.add(source, name, (...values) => receive(values));
    if (name !== "error" && isEmitter(source)) this.add(source, "error", fail);
    if (signal) this.add(signal as never, "abort", () => fail(abortError(signal)));
  }

  end(): void {
    for (const remove of this.#removals.splice(0)) remove();
  }
}

function once(source: Source, name: Name, options: Options = {}): Promise<unknown> {
  return new Promise((resolve, reject) => {
    requireType("options", options, "object");
    const subscription = new Subscription();
    const ending = (settle: (value: unknown) => void) => (value: unknown) => {
      subscription.end();
      settle(value);
    };
    subscription.watch(source, name, options.signal, ending(resolve), ending(reject));
  });
}

function on(source: Source, name: Name, options: Options = {}): AsyncIterableIterator<unknown[]> {
  requireType("options", options, "object");
  const most = integer("options.highWaterMark", options.highWaterMark ?? Number.MAX_SAFE_INTEGER, 1, Number.MAX_SAFE_INTEGER);
  const least = integer("options.lowWaterMark", options.lowWaterMark ?? 1, 1, Number.MAX_SAFE_INTEGER);
  const subscription = new Subscription();
  const [unread, readers] = [[] as unknown[][], [] as PromiseWithResolvers<IteratorResult<unknown[]>>[]];
  const done = { value: undefined, done: true } as const;
  let [isPaused, hasEnded] = [false, false];
  let failure: { error: unknown } | undefined;
  const end = async (): Promise<IteratorResult<unknown[]>> => {
    hasEnded = true;
    subscription.end();
    for (const reader of readers.splice(0)) reader.resolve(done);
    return done;
  };
  const fail = (error: unknown): Promise<IteratorResult<unknown[]>> => {
    if (readers.length > 0) readers.shift()?.reject(error);
    else failure = { error };
    return end();
  };
  const setPaused = (wanted: boolean): void => {
    if (isPaused !== wanted) Object(source)[wanted ? "pause" : "resume"]();
    isPaused = wanted;
  };
  const receive = (value: unknown[]): void => {
    if (readers.length > 0) readers.shift()?.resolve({ value, done: false });
    else if (unread.push(value) > most) setPaused(true);
  };
  subscription.watch(source, name, options.signal, receive, fail);
  for (const event of options.close ?? []) subscription.add(source, event, end);
  const next = (): Promise<IteratorResult<unknown[]>> => {
    const [value, known] = [unread.shift(), failure];
    if (unread.length < least) setPaused(false);
    if (value) return Promise.resolve({ value, done: false });
    failure = undefined;
    if (hasEnded) return known ? Promise.reject(known.error) : end();
    return readers[readers.push(Promise.withResolvers()) - 1].promise;
  };
  const iterator = { next, return: end, throw: fail, [Symbol.asyncIterator]: () => iterator };
  return iterator;
}

Object.assign(prototype, { emit });
Object.defineProperty(prototype, CAPTURES, { value: false, writable: true });
Object.defineProperty(EventEmitter, "captureRejections", {
  enumerable: true,
  get: () => prototype[CAPTURES],
  set(value: boolean) {
    requireType("EventEmitter.captureRejections", value, "boolean");
    prototype[CAPTURES] = value;
  },
});

const { listenerCount } = prototype;
prototype.listenerCount = function (this: EventEmitter, name: string, listener?: unknown): number {
  return listener ? this.listeners(name).filter((other) => other === listener).length : listenerCount.call(this, name);
};

export const events = Object.assign(EventEmitter, {
  errorMonitor: MONITOR,
  on,
  once,
  /** build/setup.ts makes the constructor pass its options. */
  init(this: Emitter, options?: { captureRejections?: boolean }): void {
    init.call(this);
    if (!options?.captureRejections) return;
    requireType("options.captureRejections", options.captureRejections, "boolean");
    this[CAPTURES] = true;
  },
  addAbortListener(signal: AbortSignal, listener: () => void): object {
    requireSignal(signal ?? null);
    requireType("listener", listener, "function");
    signal.aborted ? queueMicrotask(listener) : signal.addEventListener("abort", listener, { once: true });
    return { [Symbol.dispose]: () => signal.removeEventListener("abort", listener) };
  },
  getEventListeners: (source: Source, name: string) => (isEmitter(source) ? source.listeners(name) : listenersOf(source, name)),
  getMaxListeners: (source: Source) =>
    isEmitter(source) ? source.getMaxListeners() : (limits.get(source) ?? EventEmitter.defaultMaxListeners),
  setMaxListeners(count = EventEmitter.defaultMaxListeners, ...sources: Source[]): void {
    if (sources.length === 0) EventEmitter.defaultMaxListeners = count;
    for (const source of sources) isEmitter(source) ? source.setMaxListeners(count) : limits.set(source, count);
  },
});
