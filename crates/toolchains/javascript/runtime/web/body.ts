/** The content of a request or response. Streams are slow in an interpreter, so one is set up only when the program reads from it. */
import { ReadableStream, type ReadableStreamDefaultReader, type UnderlyingSource } from "web-streams-polyfill";
import { type Bytes, host } from "../core/host.ts";
import type { Source } from "../core/pipes.ts";
import { concat, isBinary, view } from "../core/support.ts";
import { Blob, CONTENT, FormData, writeForm } from "./forms.ts";
import { lazyStream, lockForever, type Stream } from "./lazy-stream.ts";
import { URLSearchParams } from "./url.ts";

export type Whole = string | Bytes;

/** The streams that `Body` has made: middleware passes them on unread. */
const origins = new WeakMap<Stream, Whole | Source>();

export function isWhole(content: unknown): content is Whole {
  return typeof content === "string" || content instanceof Uint8Array;
}

export class Body {
  /** The content type that the value given to `from` implies. */
  readonly type: string | undefined;
  #content: Whole | Source | Stream;
  #isTaken = false;

  constructor(content: Whole | Source | Stream, type?: string) {
    this.#content = content;
    this.type = type;
  }

  static from(value: unknown): Body {
    if (typeof value === "string") return new Body(value, "text/plain;charset=UTF-8");
    if (value instanceof ReadableStream) return new Body(value).#usable();
    if (isBinary(value)) return new Body(view(value).slice());
    if (value instanceof Blob) return new Body(value[CONTENT], value.type);
    if (value instanceof URLSearchParams) return new Body(`${value}`, "application/x-www-form-urlencoded;charset=UTF-8");
    if (value instanceof FormData) return new Body(...writeForm(value));
    return Symbol.asyncIterator in Object(value) ? new Body(ReadableStream.from(value as AsyncIterable<Bytes>)) : Body.from(`${value}`);
  }

  get isUsed(): boolean {
    return this.#isTaken || (this.#content instanceof ReadableStream && !!this.#content._disturbed);
  }

  get stream(): Stream {
    if (this.#content instanceof ReadableStream) return this.#content;
    const content = this.#content;
    const stream = lazyStream(() => underlying(content));
    origins.set(stream, content);
    if (this.#isTaken) lockForever(stream);
    this.#content = stream;
    return stream;
  }

  clone(): Body {
    if (isWhole(this.#usable().#content)) return new Body(this.#content);
    const [own, other] = this.stream.tee();
    this.#content = own;
    return new Body(other);
  }

  /** Uses the body up. Whole bytes may be shared. */
  take(): Whole | Source {
    const content = this.#usable().#content;
    this.#isTaken = true;
    if (!(content instanceof ReadableStream)) return content;
    const origin = origins.get(content);
    if (origin === undefined) return sourceOf(content.getReader());
    lockForever(content);
    return origin;
  }

  async bytes(): Promise<Bytes> {
    const content = this.take();
    if (isWhole(content)) return concat([content]);
    const parts: Bytes[] = [];
    for (let part = await content.next(); part; part = await content.next()) parts.push(part);
    return concat(parts);
  }

  #usable(): this {
    const content = this.#content;
    if (this.#isTaken || (content instanceof ReadableStream && (content._disturbed || content._reader))) {
      throw new TypeError("Body is unusable: Body has already been read");
    }
    return this;
  }
}

function underlying(content: Whole | Source): UnderlyingSource<Bytes> {
  return {
    async pull(controller) {
      const bytes = isWhole(content) ? concat([content]) : await content.next();
      // Without a chunk, even an empty one, the stream would not pull again.
      if (bytes && (bytes.length > 0 || !isWhole(content))) controller.enqueue(bytes);
      if (!bytes || isWhole(content)) controller.close();
    },
    cancel: (reason) => (isWhole(content) ? undefined : content.close(reason)),
  };
}

function sourceOf(reader: ReadableStreamDefaultReader<unknown>): Source {
  return {
    async next() {
      const { done, value } = await reader.read();
      return done ? undefined : typeof value === "string" ? host.encode(value, "utf8") : view(value);
    },
    close: (reason) => void reader.cancel(reason).catch(() => {}),
  };
}
