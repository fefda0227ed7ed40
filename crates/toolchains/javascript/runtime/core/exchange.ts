/** One request that the component answers, and one that it sends. Both kinds of HTTP API are built on these. */

import { type Cause, type Handle, host, type Input, type Pairs } from "./host.ts";
import { isEmpty, loop, operate, release } from "./loop.ts";
import { type Destination, Reader, type Source, Writer } from "./pipes.ts";
import { preparation } from "./preload.ts";
import { coded, type Failure } from "./support.ts";
import { addTimer, removeTimer, type Timer } from "./timer-queue.ts";

/** A whole body up to this length counts as sent at once, as it does in Node.js when it fits into the buffer of the socket. */
const BUFFERED_LENGTH_MAX = 16 << 10;

/** Asking the node whether the client has left costs a call, so only a request without an early response does it. */
const WATCH_AFTER_MS = 100;

/** How often a request without a client checks whether the program could still be working on it. */
const IDLE_CHECK_MS = 1000;

const SAFE_METHODS = ["GET", "HEAD", "OPTIONS"];

export interface RequestHead {
  method: string;
  isSecure: boolean;
  /** The program has called its own port. */
  isLocal?: boolean;
  authority: string;
  target: string;
  headers: Pairs;
}

export type ResponseParts = [status: number, headers: Pairs, body: Source];

export type Responded = (error: Failure | undefined, response: ResponseParts) => void;

type HostResponded = (error: Failure | undefined, response: [status: number, headers: Pairs, body: Handle<"reader">]) => void;

export function hasNoBody(status: number): boolean {
  return status === 204 || status === 205 || status === 304;
}

export interface Exchange {
  readonly head: RequestHead;
  readonly isOpen: boolean;
  /** Gets an error if the response could not be sent completely. */
  onClose: ((error?: Failure) => void) | undefined;
  /** The client has left, but the request may change data, and so stays open until the program responds or aborts. */
  onLeave?: () => void;
  /** Can be called once. */
  body(): Source;
  /** Returns a writer unless the body is given `whole`. */
  respond(status: number, headers: Pairs, whole: Input | undefined): Destination | undefined;
  abort(): void;
}

/** A request that the node has passed to the sandbox. */
export class HostExchange implements Exchange {
  readonly head: RequestHead;
  readonly cause: Cause;
  onClose: ((error?: Failure) => void) | undefined;
  declare onLeave: (() => void) | undefined;
  #handle: Handle<"exchange">;
  #writer: Writer | undefined;
  #timer: Timer | undefined;
  /** The operation that waits for the client to leave. */
  #watch: number | undefined;
  #isClosed = false;

  constructor(handle: Handle<"exchange">, head: RequestHead) {
    this.#handle = handle;
    this.head = head;
    this.cause = { exchange: handle, headers: head.headers };
    if (head.method !== "SHOAL-WAKE") this.#after(WATCH_AFTER_MS, () => this.#watchClient());
  }

  get isOpen(): boolean {
    return !this.#isClosed;
  }

  body(): Reader {
    return new Reader(host.requestBody(this.#handle));
  }

  respond(status: number, headers: Pairs, whole: Input | undefined): Writer | undefined {
    if (this.#isClosed) return undefined;
    this.#stopWatching();
    // With open sockets, ending early would let the loop rest between overlapping requests, which costs more than waiting.
    const awaitsDelivery = whole === undefined || whole.length > BUFFERED_LENGTH_MAX || loop.watchers.size > 0;
    operate(
      (id) => {
        const writer = host.respond(id, this.#handle, status, headers, whole, awaitsDelivery);
        this.#writer = writer && new Writer(writer);
      },
      (error) => this.#close(error),
    );
    return this.#writer;
  }

  abort(): void {
    this.#close(coded("ECONNRESET", "aborted"));
  }

  #after(millis: number, fire: () => void): void {
    this.#timer = { dueAt: host.now() + millis, hasRef: () => false, fire };
    addTimer(this.#timer);
  }

  /** WASI has no such event. The node answers this request with 410 when the client has left. */
  #watchClient(): void {
    const answered: HostResponded = (error, parts) => {
      if (!error) host.closeReader(parts[2]);
      if (this.#watch === undefined) return;
      this.#watch = undefined;
      if (error || parts[0] !== 410) return;
      if (SAFE_METHODS.includes(this.head.method)) return this.abort();
      this.#closeWhenIdle(host.now() + Number(parts[1].find(([name]) => name === "millis-left")?.[1] ?? Infinity));
      this.onLeave?.();
    };
    const start = (id: number): void => void host.send(id, this.#handle, "SHOAL-WATCH", "http://shoal.internal/client", [], "");
    this.#watch = operate(start, answered, false);
  }

  /** A program that has seen its client leave may never respond, and one with a timer or a socket is never idle. */
  #closeWhenIdle(deadline: number): void {
    const isOver = (): boolean => isEmpty() || host.now() >= deadline;
    this.#after(Math.min(IDLE_CHECK_MS, deadline - host.now()), () => (isOver() ? this.abort() : this.#closeWhenIdle(deadline)));
  }

  #stopWatching(): void {
    if (this.#timer) removeTimer(this.#timer);
    if (this.#watch !== undefined) host.cancel(this.#watch);
    this.#timer = this.#watch = undefined;
  }

  #close(error?: Failure): void {
    if (this.#isClosed) return;
    this.#stopWatching();
    this.#isClosed = true;
    if (error) this.#writer?.abort();
    this.cause.exchange = undefined;
    this.cause.closedInTurn = loop.turns;
    host.closeExchange(this.#handle);
    release();
    const { onClose } = this;
    this.onClose = undefined;
    onClose?.(error);
  }
}

export interface Call {
  /** Unless the body was given whole. */
  writer: Destination | undefined;
  cancel(): void;
}

const LINK_URL = /^http:\/\/[^/]+\.internal\//;

/**
 * A call has the trace of the request that caused it, or a new one. The host knows it only while that request lasts: for any other call
 * it would take that of the request in whose task the engine happens to run.
 */
function withTrace(headers: Pairs, url: string, cause: Cause | undefined): Pairs {
  if (cause?.exchange || loop.isJob) return headers;
  const lacks = (wanted: string): boolean => !headers.some(([name]) => name.toLowerCase() === wanted);
  const inherited = (wanted: string): Pairs => cause?.headers.filter(([name]) => name === wanted) ?? [];
  const random = (bytes: number): string => host.decode(host.randomBytes(bytes), "hex");
  const traced = [...headers];
  if (lacks("traceparent")) {
    traced.push(inherited("traceparent")[0] ?? ["traceparent", `00-${random(16)}-${random(8)}-00`]);
    if (lacks("tracestate")) traced.push(...inherited("tracestate"));
  }
  if (LINK_URL.test(url) && lacks("x-request-id")) traced.push(inherited("x-request-id")[0] ?? ["x-request-id", random(16)]);
  return traced;
}

/** A call prevents preloading until its response is read or dropped. The reason omits the path, which may contain a secret. */
function tracked(url: string, done: HostResponded): HostResponded {
  let isWaiting = true;
  let body: WeakRef<Handle<"reader">> | undefined;
  const isOpen = (): boolean => {
    const reader = body?.deref();
    return reader ? host.isOpen(reader) : isWaiting;
  };
  preparation?.track(`keeps a request to ${url.split("/")[2]} open`, "read the whole response before the program listens", isOpen);
  return (error, response) => {
    isWaiting = false;
    if (!error) body = new WeakRef(response[2]);
    done(error, response);
  };
}

export function callHost(method: string, url: string, headers: Pairs, whole: Input | undefined, done: Responded): Call {
  let writer: Writer | undefined;
  const start = (id: number): void => {
    const cause = host.scope()?.cause;
    const handle = host.send(id, cause?.exchange, method, url, withTrace(headers, url, cause), whole);
    writer = handle && new Writer(handle);
  };
  const responded: HostResponded = (error, parts) => done(error, parts && [parts[0], parts[1], new Reader(parts[2])]);
  const id = operate(start, preparation ? tracked(url, responded) : responded);
  const cancel = (): void => {
    host.cancel(id);
    writer?.abort();
  };
  return { writer, cancel };
}
