/** Writes to the standard streams, and tells the node for which request (see `request_mark.rs` of the runtime). */
import { host, type Input } from "./host.ts";
import { loop } from "./loop.ts";

const NEWLINE = 10;

let isSupported: boolean | undefined;

/** Prints the output of one request. Timers and sockets outlive the request that created them, so an ended request is not named. */
export function printForRequest(descriptor: number, text: Input): void {
  const cause = host.scope()?.cause;
  const isOpen = cause && (cause.exchange || cause.closedInTurn === loop.turns);
  if (isOpen) isSupported ??= host.environment().some(([name]) => name === "SHOAL_REQUEST_MARKS");
  if (!isOpen || !isSupported) return void host.print(descriptor, text);
  const header = (wanted: string): string => cause.headers.find(([name]) => name === wanted)?.[1] ?? "";
  host.print(descriptor, `\x1b_shoal-request ${header("x-request-id")} ${header("traceparent")}\x1b\\`);
  host.print(descriptor, text);
  host.print(descriptor, "\x1b_shoal-request\x1b\\");
}

/** Several lines may be the buffer of a logger, with the output of several requests. */
export function printBytes(descriptor: number, bytes: Uint8Array): void {
  const end = bytes.indexOf(NEWLINE);
  if (end < 0 || end === bytes.length - 1) printForRequest(descriptor, bytes);
  else host.print(descriptor, bytes);
}
