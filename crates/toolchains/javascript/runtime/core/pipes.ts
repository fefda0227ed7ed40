/** The reading and the writing end of a body or of a socket. */
import { type Bytes, type Handle, host, type Input } from "./host.ts";
import { operate } from "./loop.ts";
import { type Callback, coded, concat, type Failure } from "./support.ts";

const UNREAD_LENGTH_MAX = 64 << 10;

/** Joining more would only copy bytes. */
const JOINED_LENGTH_MAX = 64 << 10;

export interface Source {
  /** Undefined at the end. One call at a time. */
  next(): Promise<Bytes | undefined>;
  /** Whether the end is known without waiting. It does not tell whether the source was complete. */
  hasEnded?(): boolean;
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

  hasEnded(): boolean {
    return host.hasEnded(this.#handle);
  }

  close(reason: unknown = coded("ECONNRESET", "aborted")): void {
    this.#closed ??= { reason };
    if (this.#running === undefined) host.closeReader(this.#handle);
    else host.cancel(this.#running);
  }
}

/** Takes writes at any time, and passes them on in their order. */
export abstract class Destination {
  /** No bytes stand for the end. */
  abstract write(bytes: Input | undefined, done?: Callback): void;

  /** The reader of a body sees that it is incomplete. */
  abstract abort(): void;

  end(done?: Callback): void {
    this.write(undefined, done);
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
}

/** The halves of a surrogate pair stay apart, as they do in separate writes. */
function joined(parts: Input[]): Input {
  return parts.every((part) => typeof part === "string" && part.isWellFormed()) ? parts.join("") : concat(parts);
}

export class Writer extends Destination {
  #handle: Handle<"writer">;
  #queue: [Input | undefined, Callback | undefined][] = [];
  #running: number | undefined;

  constructor(handle: Handle<"writer">) {
    super();
    this.#handle = handle;
  }

  write(bytes: Input | undefined, done?: Callback): void {
    if (this.#running === undefined && this.#queue.length === 0) this.#start(bytes, done);
    else {
      this.#queue.push([bytes, done]);
      this.#next();
    }
  }

  abort(): void {
    if (this.#running !== undefined) host.cancel(this.#running);
    host.closeWriter(this.#handle, false);
  }

  /** Joins the small writes that have waited, because each operation of the host costs far more than its bytes. */
  #next(): void {
    const queue = this.#queue;
    if (this.#running !== undefined || queue.length === 0) return;
    let count = 0;
    for (let length = 0; count < queue.length; count++) {
      length += queue[count][0]?.length ?? Infinity;
      if (length > JOINED_LENGTH_MAX) break;
    }
    const taken = queue.splice(0, count || 1);
    if (taken.length === 1) this.#start(taken[0][0], taken[0][1]);
    else {
      this.#start(joined(taken.map((entry) => entry[0] as Input)), (error) => {
        for (const entry of taken) entry[1]?.(error);
      });
    }
  }

  #start(bytes: Input | undefined, done: Callback | undefined): void {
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

/** Both ends of a body that stays in the sandbox. As with a socket, writes wait only while much is unread. */
export class Pipe extends Destination implements Source {
  #unread: Bytes[] = [];
  #unreadLength = 0;
  #waitingWrites: Callback[] = [];
  #wakeReader: (() => void) | undefined;
  #hasEnded = false;
  #failure: { reason: unknown } | undefined;
  #onEnd: Callback | undefined;

  /** `onEnd` is called when the writer has ended, or with an error if either side leaves before that. */
  constructor(whole?: Input, onEnd?: Callback) {
    super();
    this.#onEnd = onEnd;
    if (whole === undefined) return;
    this.write(whole);
    this.end();
  }

  write(bytes: Input | undefined, done?: Callback): void {
    if (bytes === undefined) this.#end();
    else if (bytes.length > 0 && !this.#hasEnded) {
      const copy = concat([bytes]);
      this.#unread.push(copy);
      this.#unreadLength += copy.length;
    }
    if (done) this.#waitingWrites.push(done);
    this.#wake();
  }

  abort(): void {
    this.close();
  }

  async next(): Promise<Bytes | undefined> {
    while (this.#unread.length === 0 && !this.#hasEnded)
      await new Promise<void>((resolve) => {
        this.#wakeReader = resolve;
      });
    if (this.#failure) throw this.#failure.reason;
    const bytes = this.#unread.shift();
    this.#unreadLength -= bytes?.length ?? 0;
    this.#wake();
    return bytes;
  }

  close(reason: unknown = coded("ECONNRESET", "aborted")): void {
    this.#failure ??= { reason };
    this.#end(coded("ECONNRESET", "aborted"));
    this.#wake();
  }

  #end(error?: Failure): void {
    if (!this.#hasEnded) this.#onEnd?.(error);
    this.#hasEnded = true;
  }

  #wake(): void {
    this.#wakeReader?.();
    if (!this.#failure && this.#unreadLength > UNREAD_LENGTH_MAX) return;
    const error = this.#failure && coded("EPIPE", "write EPIPE");
    for (const done of this.#waitingWrites.splice(0)) setImmediate(done, error);
  }
}
