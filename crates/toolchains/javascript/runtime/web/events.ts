/** Events, abort signals and message channels. */

import { Event, EventTarget } from "event-target-shim";
import { preparation } from "../core/preload.ts";
import { coded } from "../core/support.ts";

export { Event, EventTarget };

const ABORT = Symbol("abort");

export class CustomEvent extends Event {
  readonly detail: unknown;

  constructor(type: string, options?: CustomEventInit) {
    super(type, options);
    this.detail = options?.detail ?? null;
  }
}

export class MessageEvent extends Event {
  readonly data: unknown;

  constructor(type: string, options?: MessageEventInit) {
    super(type, options);
    this.data = options?.data;
  }
}

export class CloseEvent extends Event {
  readonly code: number;
  readonly reason: string;
  readonly wasClean: boolean;

  constructor(type: string, options?: CloseEventInit) {
    super(type, options);
    [this.code, this.reason, this.wasClean] = [options?.code ?? 0, options?.reason ?? "", !!options?.wasClean];
  }
}

export class ErrorEvent extends Event {
  readonly message: string;
  readonly filename: string;
  readonly lineno: number;
  readonly colno: number;
  readonly error: unknown;

  constructor(type: string, options?: ErrorEventInit) {
    super(type, options);
    [this.message, this.error] = [options?.message ?? "", options?.error];
    [this.filename, this.lineno, this.colno] = [options?.filename ?? "", options?.lineno ?? 0, options?.colno ?? 0];
  }
}

export class AbortSignal extends EventTarget {
  aborted = false;
  reason: unknown;
  onabort: ((event: unknown) => void) | null = null;

  static abort(reason?: unknown): AbortSignal {
    return new AbortSignal()[ABORT](reason);
  }

  static timeout(millis: number): AbortSignal {
    if (typeof millis !== "number") throw coded("ERR_INVALID_ARG_TYPE", 'The "delay" argument must be of type number', TypeError);
    if (millis >>> 0 !== millis) throw coded("ERR_OUT_OF_RANGE", `The value of "delay" is out of range. Received ${millis}`, RangeError);
    const signal = new AbortSignal();
    const timer = setTimeout(
      () => signal[ABORT](new DOMException("The operation was aborted due to timeout", "TimeoutError")),
      millis,
    ).unref();
    preparation?.ignoreTimer(timer);
    return signal;
  }

  static any(sources: AbortSignal[]): AbortSignal {
    const signal = new AbortSignal();
    for (const source of sources) {
      if (source.aborted) return signal[ABORT](source.reason);
      source.addEventListener("abort", () => signal[ABORT](source.reason), { signal });
    }
    return signal;
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }

  [ABORT](reason: unknown = new DOMException("This operation was aborted", "AbortError")): this {
    if (this.aborted) return this;
    this.aborted = true;
    this.reason = reason;
    if (this.onabort) this.addEventListener("abort", this.onabort);
    this.dispatchEvent(new Event("abort"));
    return this;
  }
}

export class AbortController {
  readonly signal = new AbortSignal();

  abort(reason?: unknown): void {
    this.signal[ABORT](reason);
  }
}

const partners = new WeakMap<MessagePort, MessagePort>();

export class MessagePort extends EventTarget {
  onmessage: ((event: MessageEvent) => void) | null = null;

  postMessage(message: unknown): void {
    const [event, partner] = [new MessageEvent("message", { data: structuredClone(message) }), partners.get(this)];
    setImmediate(() => {
      partner?.onmessage?.(event);
      partner?.dispatchEvent(event);
    });
  }

  close(): void {
    partners.delete(partners.get(this) ?? this);
    partners.delete(this);
  }

  start(): void {}
  ref(): void {}
  unref(): void {}
}

export class MessageChannel {
  readonly port1 = new MessagePort();
  readonly port2 = new MessagePort();

  constructor() {
    partners.set(this.port1, this.port2).set(this.port2, this.port1);
  }
}
