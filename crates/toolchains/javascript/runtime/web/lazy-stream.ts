/**
 * Streams that get their controller on first use. Middleware often moves `response.body` into a new `Response` without reading it.
 * The fields with an underscore belong to web-streams-polyfill; the parity probe `bodyStreams` checks them after an update.
 */
import { ReadableStream, type UnderlyingSource } from "web-streams-polyfill";
import type { Bytes } from "../core/host.ts";

export type Stream = ReadableStream<Bytes> & { _disturbed?: boolean; _reader?: object };

const CONTROLLER = "_readableStreamController";
const SOURCE = Symbol("source");

const ON_FIRST_USE = {
  configurable: true,
  get(this: { [SOURCE](): UnderlyingSource<Bytes> }): object {
    const controller = Reflect.get(new ReadableStream(this[SOURCE](), { highWaterMark: 0 }), CONTROLLER);
    controller._controlledReadableStream = this;
    Object.defineProperty(this, CONTROLLER, { value: controller });
    return controller;
  },
};

let idleReader: object | undefined;

export function lazyStream(source: () => UnderlyingSource<Bytes>): Stream {
  const stream = Object.create(ReadableStream.prototype);
  stream._state = "readable";
  stream._disturbed = false;
  stream[SOURCE] = source;
  return Object.defineProperty(stream, CONTROLLER, ON_FIRST_USE);
}

/** For an unread result of `lazyStream`. Such a stream never pulls or closes, so it does not need its own reader. */
export function lockForever(stream: Stream): void {
  idleReader ??= new ReadableStream().getReader();
  stream._reader = idleReader;
}
