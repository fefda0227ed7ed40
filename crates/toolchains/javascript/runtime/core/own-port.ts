/**
 * A request of the program to its own server, which stays in the sandbox. It bypasses the routes and their `auth`, and a program may fetch
 * URLs that its users choose, so the manifest must allow such requests.
 */
import { type Call, callHost, type Exchange, hasNoBody, type RequestHead, type Responded } from "./exchange.ts";
import { host, type Input, type Pairs } from "./host.ts";
import { within } from "./loop.ts";
import { Pipe } from "./pipes.ts";
import { coded, type Failure, warnOnce } from "./support.ts";

const LOOPBACK_URL = /^http:\/\/((?:localhost|127\.0\.0\.1|0\.0\.0\.0|\[::1?\])(?::(\d+))?)(\/.*)/s;
const HTTP_PORT = 80;
const NOT_ALLOWED =
  'to let the program call its own port, add `ALLOW_OWN_PORT: "true"` to `env`; such calls bypass the `auth` of its routes';

/** Returns the handler of the server that listens on `port`, if there is such a server. */
export const ownServers: { on?(port: number): ((exchange: Exchange) => void) | undefined } = {};

export const allowsOwnPort = (): boolean => process.env.ALLOW_OWN_PORT === "true";

class LocalExchange implements Exchange {
  readonly head: RequestHead;
  readonly request: Pipe;
  isOpen = true;
  onClose: ((error?: Failure) => void) | undefined;
  #done: Responded | undefined;
  #response: Pipe | undefined;

  constructor(head: RequestHead, whole: Input | undefined, done: Responded) {
    this.head = head;
    this.request = new Pipe(whole);
    this.#done = done;
  }

  body(): Pipe {
    return this.request;
  }

  respond(status: number, headers: Pairs, whole: Input | undefined): Pipe | undefined {
    const response = new Pipe(hasNoBody(status) ? "" : whole, (error) => setImmediate(() => this.#close(error ?? undefined)));
    this.#response = response;
    this.#answer(undefined, [status, headers, response]);
    return whole === undefined ? response : undefined;
  }

  abort(): void {
    this.#close(coded("ECONNRESET", "aborted"));
  }

  #answer(...[error, response]: Parameters<Responded>): void {
    const done = this.#done;
    this.#done = undefined;
    if (done) setImmediate(done, error, response);
  }

  #close(error?: Failure): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.request.close();
    if (error) this.#response?.abort();
    this.#answer(coded("ECONNRESET", "socket hang up"), undefined as never);
    this.onClose?.(error);
  }
}

/** Sends a request to the program itself if `url` names its port, and otherwise through the node. */
export function call(method: string, url: string, headers: Pairs, whole: Input | undefined, done: Responded): Call {
  const [, authority, port = HTTP_PORT, target] = LOOPBACK_URL.exec(url) ?? [];
  const serve = authority && ownServers.on?.(Number(port));
  const isAllowed = serve && allowsOwnPort();
  if (serve && !isAllowed) warnOnce(NOT_ALLOWED);
  if (!isAllowed) return callHost(method, url, headers, whole, done);
  const lowercase: Pairs = headers.map(([name, value]) => [name.toLowerCase(), value]);
  // Programs trust these headers, because only the node can set them.
  const sent = lowercase.filter(([name]) => !name.startsWith("x-shoal-"));
  if (!sent.some(([name]) => name === "host")) sent.unshift(["host", authority]);
  const exchange = new LocalExchange({ method, isSecure: false, isLocal: true, authority, target, headers: sent }, whole, done);
  // As over a connection, the values of `AsyncLocalStorage` stay with the caller.
  within({ cause: host.scope()?.cause }, () => setImmediate(() => exchange.isOpen && serve(exchange)));
  return { writer: whole === undefined ? exchange.request : undefined, cancel: () => exchange.abort() };
}
