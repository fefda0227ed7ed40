/** `Request` and `Response`. */
import { hasNoBody } from "../core/exchange.ts";
import type { Bytes } from "../core/host.ts";
import { Body } from "./body.ts";
import { AbortSignal } from "./events.ts";
import { Blob, decodeText, type FormData, holding, readForm } from "./forms.ts";
import { FIELDS, Headers, TOKEN } from "./headers.ts";

export const STATE = Symbol("state");
export const REDIRECTS = [301, 302, 303, 307, 308];

const SETTINGS = {
  cache: "default",
  credentials: "same-origin",
  destination: "",
  duplex: "half",
  integrity: "",
  keepalive: false,
  mode: "cors",
  redirect: "follow",
  referrer: "about:client",
  referrerPolicy: "",
};

interface MessageState {
  headers: Headers;
  body?: Body;
  url?: string;
}

export interface RequestState extends MessageState, Partial<typeof SETTINGS> {
  method: string;
  signal?: AbortSignal | null;
  /** Makes the signal when it is first asked for. */
  newSignal?(): AbortSignal;
}

export interface ResponseState extends MessageState {
  status: number;
  statusText: string;
  type?: string;
  redirected?: boolean;
}

export interface RequestOptions extends Partial<typeof SETTINGS> {
  method?: string;
  headers?: object;
  body?: unknown;
  signal?: AbortSignal | null;
}

type ResponseOptions = { status?: number; statusText?: string; headers?: object } | null;

/** A message without the checks of its constructor. */
export function create<Kind extends Message<MessageState>>(kind: { prototype: Kind }, state: Kind[typeof STATE]): Kind {
  const message = Object.create(kind.prototype);
  message[STATE] = state;
  return message;
}

function setBody(state: MessageState, value: unknown): void {
  state.body = Body.from(value);
  const { type } = state.body;
  if (type && !state.headers[FIELDS].has("content-type")) state.headers[FIELDS].set("content-type", type);
}

function cloned<State extends MessageState>(state: State): State {
  return { ...state, headers: new Headers(state.headers), body: state.body?.clone() };
}

class Message<State extends MessageState> {
  declare [STATE]: State;

  get url(): string {
    return this[STATE].url ?? "";
  }
  get headers(): Headers {
    return this[STATE].headers;
  }
  get body(): Body["stream"] | null {
    return this[STATE].body?.stream ?? null;
  }
  get bodyUsed(): boolean {
    return this[STATE].body?.isUsed ?? false;
  }
  bytes(): Promise<Bytes> {
    return this[STATE].body?.bytes() ?? Promise.resolve(new Uint8Array());
  }
  async arrayBuffer(): Promise<ArrayBuffer> {
    return (await this.bytes()).buffer;
  }
  async text(): Promise<string> {
    return decodeText(await this.bytes());
  }
  async json(): Promise<unknown> {
    return JSON.parse(decodeText(await this.bytes()));
  }
  async blob(): Promise<Blob> {
    return holding(new Blob([], { type: this.headers.get("content-type")?.replaceAll("; ", ";") }), await this.bytes());
  }
  async formData(): Promise<FormData> {
    return readForm(await this.bytes(), this.headers.get("content-type") ?? "");
  }
}

export class Request extends Message<RequestState> {
  constructor(input: unknown, given?: RequestOptions | null) {
    super();
    const { method, headers, body, signal } = given ?? {};
    const base: Partial<RequestState> = input instanceof Request ? input[STATE] : { url: absolute(input) };
    const state = { ...base, method: checkedMethod(`${method ?? base.method ?? "GET"}`), headers: new Headers(headers ?? base.headers) };
    for (const name of Object.keys(SETTINGS) as (keyof typeof SETTINGS)[]) {
      if (given?.[name] !== undefined) Object.assign(state, { [name]: given[name] });
    }
    if (!/^(follow|manual|error)$/.test(state.redirect ?? "follow")) throw new TypeError(`${state.redirect} is no mode of redirect.`);
    if (signal && typeof signal.addEventListener !== "function") throw new TypeError("The signal is not of type AbortSignal.");
    if (signal !== undefined) Object.assign(state, { signal, newSignal: undefined });
    if ((body ?? base.body) !== undefined && /^(GET|HEAD)$/.test(state.method))
      throw new TypeError("Request with GET/HEAD method cannot have body.");
    if (body !== undefined && body !== null) setBody(state, body);
    else state.body = base.body && new Body(base.body.take());
    this[STATE] = state;
  }

  get method(): string {
    return this[STATE].method;
  }

  get signal(): AbortSignal {
    this[STATE].signal ??= this[STATE].newSignal?.() ?? new AbortSignal();
    return this[STATE].signal;
  }

  clone(): Request {
    return create(Request, cloned(this[STATE]));
  }
}

for (const [name, usual] of Object.entries(SETTINGS)) {
  function get(this: Request): unknown {
    return Reflect.get(this[STATE], name) ?? usual;
  }
  Object.defineProperty(Request.prototype, name, { get, configurable: true });
}

function absolute(input: unknown): string {
  const url = URL.parse(`${input}`);
  if (!url) throw new TypeError(`Failed to parse URL from ${input}`);
  if (url.username || url.password) throw new TypeError("Request cannot be constructed from a URL that includes credentials");
  return url.href;
}

function checkedMethod(method: string): string {
  if (!TOKEN.test(method)) throw new TypeError(`'${method}' is not a valid HTTP method.`);
  return /^(get|head|post|put|delete|options)$/i.test(method) ? method.toUpperCase() : method;
}

export class Response extends Message<ResponseState> {
  constructor(body?: unknown, options?: ResponseOptions) {
    super();
    const status = Math.trunc(options?.status ?? 200);
    if (!(status >= 200 && status <= 599)) throw new RangeError('init["status"] must be in the range of 200 to 599, inclusive.');
    this[STATE] = { status, statusText: `${options?.statusText ?? ""}`, headers: new Headers(options?.headers) };
    if (body === undefined || body === null) return;
    if (hasNoBody(status)) throw new TypeError(`Response constructor: Invalid response status code ${status}`);
    setBody(this[STATE], body);
  }

  static json(value: unknown, options?: ResponseOptions): Response {
    const [text, headers] = [JSON.stringify(value), new Headers(options?.headers)];
    if (text === undefined) throw new TypeError("Value is not JSON serializable");
    if (!headers.has("content-type")) headers.set("content-type", "application/json");
    return new Response(text, { status: options?.status, statusText: options?.statusText, headers });
  }

  static redirect(url: unknown, status = 302): Response {
    if (!REDIRECTS.includes(status)) throw new RangeError(`Invalid status code ${status}`);
    return new Response(null, { status, headers: { location: absolute(url) } });
  }

  static error(): Response {
    return create(Response, { status: 0, statusText: "", type: "error", headers: new Headers() });
  }

  get status(): number {
    return this[STATE].status;
  }
  get statusText(): string {
    return this[STATE].statusText;
  }
  get ok(): boolean {
    return this.status >= 200 && this.status < 300;
  }
  get type(): string {
    return this[STATE].type ?? "default";
  }
  get redirected(): boolean {
    return this[STATE].redirected ?? false;
  }
  clone(): Response {
    return create(Response, cloned(this[STATE]));
  }
}
