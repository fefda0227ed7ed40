/** `node:stream`: what the package `readable-stream` lacks. */
import Stream, { Duplex, type DuplexOptions, Readable, Writable } from "node:stream";
import { finished } from "node:stream/promises";
import { ReadableStream, WritableStream } from "web-streams-polyfill";
import { type Callback, concat, define, unsupported, view } from "../core/support.ts";
import { Blob, decodeText } from "../web/forms.ts";
import { asBuffer } from "./buffer.ts";
import { abortError } from "./timers.ts";

function settle(work: Promise<unknown>, done: Callback, reason?: Error | null): void {
  work.then(
    () => process.nextTick(done, reason),
    (error) => process.nextTick(done, error),
  );
}

function readingFrom(source: ReadableStream): Required<Pick<DuplexOptions, "read" | "destroy">> {
  const reader = source.getReader();
  return {
    read() {
      reader.read().then(
        ({ done, value }) => this.push(done ? null : value),
        (error) => this.destroy(error),
      );
    },
    destroy: (error, done) => settle(reader.cancel(error), done, error),
  };
}

function writingTo(target: WritableStream): Required<Pick<DuplexOptions, "write" | "final" | "destroy">> {
  const writer = target.getWriter();
  return {
    write: (chunk, _, done) => settle(writer.write(chunk), done),
    final: (done) => settle(writer.close(), done),
    destroy: (error, done) => settle(writer.abort(error), done, error),
  };
}

function toReadableStream(source: Readable, options?: { strategy?: QueuingStrategy }): ReadableStream {
  // The iterator listens for errors only from its first step, and then reports an earlier one.
  const chunks = source.on("error", () => {}).iterator({ destroyOnReturn: false });
  return new ReadableStream(
    {
      async pull(controller) {
        const { done, value } = await chunks.next();
        done ? controller.close() : controller.enqueue(value instanceof Buffer && !source.readableObjectMode ? view(value) : value);
      },
      cancel: (reason) => void source.destroy(reason),
    },
    options?.strategy,
  );
}

function toWritableStream(target: Writable): WritableStream {
  return new WritableStream({
    start: (controller) => void finished(target, { readable: false }).catch((error) => controller.error(error)),
    write: (chunk) => new Promise((resolve, reject) => target.write(chunk, (error) => (error ? reject(error) : resolve()))),
    close: () => finished(target.end(), { readable: false }),
    abort: (reason) => void target.destroy(reason),
  });
}

function duplexFromWeb(pair: { readable: ReadableStream; writable: WritableStream }, options?: DuplexOptions): Duplex {
  const [reading, writing] = [readingFrom(pair.readable), writingTo(pair.writable)];
  function destroy(this: Duplex, error: Error | null, done: Callback): void {
    writing.destroy.call(this, error, () => reading.destroy.call(this, error, done));
  }
  return new Duplex({ allowHalfOpen: false, ...options, ...reading, ...writing, destroy });
}

/** What is written to one side is read from the other. */
function duplexPair(options?: DuplexOptions): Duplex[] {
  const waiting: (Callback | undefined)[] = [];
  const side = (own: number): Duplex =>
    new Duplex({
      ...options,
      read() {
        const done = waiting[own];
        waiting[own] = undefined;
        done?.();
      },
      write(chunk, _, done) {
        if (chunk.length === 0) return process.nextTick(done);
        waiting[1 - own] = done;
        sides[1 - own].push(chunk);
      },
      final: (done) => void sides[1 - own].once("end", done).push(null),
    });
  const sides = [side(0), side(1)];
  return sides;
}

async function dispose(this: Writable): Promise<void> {
  const error = this.destroyed || this.writableFinished ? undefined : abortError();
  await finished(this.destroy(error)).catch((reason) => reason === error || Promise.reject(reason));
}

Object.assign(Readable, {
  fromWeb: (source: ReadableStream, options?: object) => new Readable({ ...options, ...readingFrom(source) } as object),
  toWeb: toReadableStream,
});
Object.assign(Writable, {
  fromWeb: (target: WritableStream, options?: object) => new Writable({ ...options, ...writingTo(target) } as object),
  toWeb: toWritableStream,
});
Object.assign(Duplex, {
  fromWeb: duplexFromWeb,
  toWeb: (both: Duplex) => ({ readable: toReadableStream(both), writable: toWritableStream(both) }),
});
// Streams take every kind of view, and a `Duplex` fails its buffered writes when it is destroyed.
Object.assign(Stream, { duplexPair, _isUint8Array: ArrayBuffer.isView });
Object.assign(Duplex.prototype, { destroy: Writable.prototype.destroy });
define(Writable.prototype, { [Symbol.asyncDispose]: dispose });

// Through these, `finished` and `addAbortSignal` reach the internals of the web streams of Node.js.
for (const { prototype } of [ReadableStream, WritableStream]) {
  for (const name of ["isClosedPromise", "controllerErrorFunction"]) {
    Object.defineProperty(prototype, Symbol.for(`nodejs.webstream.${name}`), {
      get() {
        throw unsupported("watching or aborting a web stream with node:stream", "convert it with `fromWeb` first");
      },
    });
  }
}

async function collect(source: AsyncIterable<Uint8Array | string>): Promise<Uint8Array> {
  return concat(await Array.fromAsync(source));
}

export const stream = Stream;

export const consumers = {
  buffer: async (source: Readable) => asBuffer(await collect(source)),
  arrayBuffer: async (source: Readable) => (await collect(source)).buffer,
  bytes: collect,
  blob: async (source: Readable) => new Blob([await collect(source)]),
  text: async (source: Readable) => decodeText(await collect(source)),
  json: async (source: Readable) => JSON.parse(decodeText(await collect(source))),
};
