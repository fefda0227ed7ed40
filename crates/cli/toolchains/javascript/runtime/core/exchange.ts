/** One request that the component answers, and one that it sends. Both kinds of HTTP API are built on these. */
import { type Handle, host, type Input, type Pairs } from "./host.ts";
import { operate, release } from "./loop.ts";
import { Reader, Writer } from "./pipes.ts";
import { coded, type Failure } from "./support.ts";

export interface RequestHead {
  method: string;
  isSecure: boolean;
  authority: string;
  target: string;
  headers: Pairs;
}

export type ResponseParts = [status: number, headers: Pairs, body: Handle<"reader">];

export function hasNoBody(status: number): boolean {
  return status === 204 || status === 205 || status === 304;
}

export class Exchange {
  readonly head: RequestHead;
  /** Gets an error if the client did not get the whole response. */
  onClose: ((error?: Failure) => void) | undefined;
  #handle: Handle<"exchange">;
  #writer: Writer | undefined;
  #isClosed = false;

  constructor(handle: Handle<"exchange">, head: RequestHead) {
    this.#handle = handle;
    this.head = head;
  }

  /** Can be called once. */
  body(): Reader {
    return new Reader(host.requestBody(this.#handle));
  }

  /** Returns a writer unless the body is given `whole`. */
  respond(status: number, headers: Pairs, whole: Input | undefined): Writer | undefined {
    const start = (id: number): void => {
      const writer = host.respond(id, this.#handle, status, headers, whole);
      this.#writer = writer && new Writer(writer);
    };
    operate(start, (error) => this.#close(error));
    return this.#writer;
  }

  abort(): void {
    this.#close(coded("ECONNRESET", "aborted"));
  }

  #close(error?: Failure): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (error) this.#writer?.abort();
    host.closeExchange(this.#handle);
    release();
    const { onClose } = this;
    this.onClose = undefined;
    onClose?.(error);
  }
}

export interface Call {
  /** Unless the body was given whole. */
  writer: Writer | undefined;
  cancel(): void;
}

export function call(
  method: string,
  url: string,
  headers: Pairs,
  whole: Input | undefined,
  done: (error: Failure | undefined, response: ResponseParts) => void,
): Call {
  let writer: Writer | undefined;
  const start = (id: number): void => {
    const handle = host.send(id, host.scope()?.exchange, method, url, headers, whole);
    writer = handle && new Writer(handle);
  };
  const id = operate(start, done);
  const cancel = (): void => {
    host.cancel(id);
    writer?.abort();
  };
  return { writer, cancel };
}
