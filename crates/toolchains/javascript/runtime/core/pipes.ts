/** The reading and the writing end of a body or of a socket. */
import { type Bytes, type Handle, host, type Input } from "./host.ts";
import { operate } from "./loop.ts";
import { type Callback, coded, type Failure } from "./support.ts";

export interface Source {
  /** Undefined at the end. One call at a time. */
  next(): Promise<Bytes | undefined>;
  /** Makes `next` fail with `reason`. */
  close(reason?: unknown): void;
}

export class Reader implements Source {
  #handle: Handle<"reader">;
  #running: number | undefined;
  #closed: { reason: unknown } | undefined;

  constructor(handle: Handle<"reader">) {
    this.#handle = handle;
  }

  next(): Promise<Bytes | undefined> {
    return new Promise((resolve, reject) => {
      const done = (error: Failure | undefined, bytes: Bytes | undefined): void => {
        this.#running = undefined;
        if (this.#closed) host.closeReader(this.#handle);
        if (this.#closed || error) reject(this.#closed?.reason ?? error);
        else resolve(bytes?.length === 0 ? this.next() : bytes);
      };
      this.#running = operate((id) => host.read(id, this.#handle), done);
    });
  }

  close(reason: unknown = coded("ECONNRESET", "aborted")): void {
    this.#closed ??= { reason };
    if (this.#running === undefined) host.closeReader(this.#handle);
    else host.cancel(this.#running);
  }
}

/** Takes writes at any time, and passes them on in their order. */
export class Writer {
  #handle: Handle<"writer">;
  /** No bytes stand for the end. */
  #queue: [Input | undefined, Callback | undefined][] = [];
  #running: number | undefined;

  constructor(handle: Handle<"writer">) {
    this.#handle = handle;
  }

  write(bytes: Input | undefined, done?: Callback): void {
    this.#queue.push([bytes, done]);
    this.#next();
  }

  end(done?: Callback): void {
    this.write(undefined, done);
  }

  /** The reader of a body sees that it is incomplete. */
  abort(): void {
    if (this.#running !== undefined) host.cancel(this.#running);
    host.closeWriter(this.#handle, false);
  }

  /** Writes all of `source`. It fails only if that does: a reader may leave. */
  async pump(source: Source): Promise<void> {
    try {
      for (let bytes = await source.next(); bytes; bytes = await source.next()) {
        const error = await new Promise((resolve) => this.write(bytes, resolve));
        if (error) return source.close(error);
      }
      this.end();
    } catch (error) {
      this.abort();
      throw error;
    }
  }

  #next(): void {
    const entry = this.#running === undefined && this.#queue.shift();
    if (!entry) return;
    const [bytes, done] = entry;
    const written = (error?: Failure): void => {
      this.#running = undefined;
      done?.(error);
      this.#next();
    };
    if (bytes === undefined) {
      host.closeWriter(this.#handle, true);
      written();
    } else {
      this.#running = operate((id) => host.write(id, this.#handle, bytes), written);
    }
  }
}
