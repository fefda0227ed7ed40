/** `node:stream` and `node:events`: what the packages `readable-stream` and `events` lack. */
import { EventEmitter } from "node:events";
import Stream, { addAbortSignal, Duplex, Readable, Writable } from "node:stream";
import { finished } from "node:stream/promises";
import { ReadableStream, WritableStream } from "web-streams-polyfill";
import { type AnyFunction, type Callback, concat, refusing, view } from "../core/support.ts";
import { Blob, decodeText } from "../web/forms.ts";
import { asBuffer } from "./buffer.ts";
import { abortError } from "./timers.ts";

function settle(work: Promise<unknown>, done: Callback, reason?: Error | null): void {
  work.then(
    () => process.nextTick(done, reason),
    (error) => process.nextTick(done, error),
  );
}

Object.assign(Readable, {
  fromWeb(source: ReadableStream, options?: object): Readable {
    const reader = source.getReader();
    return new Readable({
      ...options,
      read() {
        reader.read().then(
          ({ done, value }) => this.push(done ? null : value),
          (error) => this.destroy(error),
        );
      },
      destroy: (error, done) => settle(reader.cancel(error), done, error),
    });
  },
  toWeb(source: Readable): ReadableStream {
    const chunks = source[Symbol.asyncIterator]();
    return new ReadableStream({
      async pull(controller) {
        const { done, value } = await chunks.next();
        done ? controller.close() : controller.enqueue(value instanceof Buffer ? view(value) : value);
      },
      cancel: () => void source.destroy(),
    });
  },
});

Object.assign(Writable, {
  fromWeb(target: WritableStream, options?: object): Writable {
    const writer = target.getWriter();
    return new Writable({
      ...options,
      write: (chunk, _, done) => settle(writer.write(chunk), done),
      final: (done) => settle(writer.close(), done),
      destroy: (error, done) => settle(writer.abort(error), done, error),
    });
  },
  toWeb(target: Writable): WritableStream {
    return new WritableStream({
      start: (controller) => void target.on("error", (error) => controller.error(error)),
      write: (chunk) => new Promise((resolve, reject) => target.write(chunk, (error) => (error ? reject(error) : resolve()))),
      close: () => finished(target.end(), { readable: false }),
      abort: (reason) => void target.destroy(reason),
    });
  },
});

Object.assign(Duplex, refusing("Duplex", "fromWeb toWeb", "convert its two sides"));

async function collect(source: AsyncIterable<Uint8Array | string>): Promise<Uint8Array> {
  return concat(await Array.fromAsync(source));
}

export const stream = Stream;

export const consumers = {
  buffer: async (source: Readable) => asBuffer(await collect(source)),
  arrayBuffer: async (source: Readable) => (await collect(source)).buffer,
  blob: async (source: Readable) => new Blob([await collect(source)]),
  text: async (source: Readable) => decodeText(await collect(source)),
  json: async (source: Readable) => JSON.parse(decodeText(await collect(source))),
};

const { once } = EventEmitter;

export const events = Object.assign(EventEmitter, {
  errorMonitor: Symbol("events.errorMonitor"),
  getEventListeners: (emitter: EventEmitter, name: string) => emitter.listeners(name),
  setMaxListeners(count: number, ...emitters: Partial<EventEmitter>[]): void {
    if (emitters.length === 0) EventEmitter.defaultMaxListeners = count;
    for (const emitter of emitters) emitter.setMaxListeners?.(count);
  },
  once(emitter: EventEmitter, name: string, { signal }: { signal?: AbortSignal } = {}): Promise<unknown[]> {
    if (!signal) return once(emitter, name);
    return new Promise((resolve, reject) => {
      const abort = (): void => reject(abortError(signal));
      signal.aborted ? abort() : signal.addEventListener("abort", abort);
      once(emitter, name)
        .then(resolve, reject)
        .finally(() => signal.removeEventListener("abort", abort));
    });
  },
  on(emitter: EventEmitter, name: string, options?: { signal?: AbortSignal; close?: string[] }): AsyncIterator<unknown[]> {
    const queue = new Readable({ objectMode: true, read() {} }).on("error", () => {});
    const listen = (event: string, listener: AnyFunction): void => {
      emitter.on(event, listener);
      queue.once("close", () => emitter.off(event, listener));
    };
    listen(name, (...values) => queue.push(values));
    listen("error", (error) => queue.destroy(error as Error));
    for (const event of options?.close ?? []) listen(event, () => queue.push(null));
    return (options?.signal ? addAbortSignal(options.signal, queue) : queue)[Symbol.asyncIterator]();
  },
});
