/**
 * `http.Agent`. The host keeps the connections and verifies certificates, so an agent only limits how many requests run at once.
 * The methods that subclasses override are called as in Node.js, so that an agent that filters or redirects connections is noticed.
 */
import { EventEmitter } from "node:events";
import { host } from "../../core/host.ts";
import { within } from "../../core/loop.ts";
import { define, refuseOptions, refusing, unsupported } from "../../core/support.ts";
import { ignoreOptions, outOfRange, requireType } from "../arguments.ts";
import { type ContextOptions, GROUPS, offerOf, SUITES } from "../tls/context.ts";
import { checkServerIdentity } from "../tls/identity.ts";
import type { ClientRequest } from "./client.ts";
import { Connection } from "./connection.ts";

export const OF_THE_NODE = "the node makes the connections, by the rules of `egress`";
export const NODE_TRUST = "the node verifies every certificate, with the CAs of its machine";

/** Each would change where a request goes. */
const ROUTING = ["socketPath", "lookup", "localAddress", "localPort", "blockList"];
/** Each would change whom a request trusts, or who it claims to be. */
const TRUST = ["ca", "cert", "pfx", "crl", "secureContext", "sigalgs", "pskCallback", "requestOCSP", "clientCertEngine"];

export interface ConnectionOptions extends ContextOptions {
  protocol?: string;
  host?: string;
  port?: number | string;
  family?: number;
  localAddress?: string;
  servername?: string;
  timeout?: number;
  rejectUnauthorized?: boolean;
  checkServerIdentity?: unknown;
}

interface AgentOptions extends ConnectionOptions {
  keepAlive?: boolean;
  keepAliveMsecs?: number;
  maxSockets?: number;
  maxTotalSockets?: number;
  maxFreeSockets?: number;
  scheduling?: string;
}

type Created = (error: Error | null, socket?: Connection) => void;

/** The connection of a client. It ends with its request. */
export class ClientConnection extends Connection {
  static readonly ABORTED = Symbol("aborted");

  constructor() {
    super({ abort: (error) => this.emit(ClientConnection.ABORTED, error) });
  }
}

class SecureConnection extends ClientConnection {
  override encrypted = true as const;
  readonly authorized = true;
}

define(SecureConnection.prototype, refusing("request.socket", "getPeerCertificate getPeerX509Certificate", NODE_TRUST));

/** Throws for an option that the node would not honor. */
export function checkConnection(options: ConnectionOptions): void {
  refuseOptions("an HTTP request", options, ROUTING, OF_THE_NODE);
  ignoreOptions("an HTTP request", options, ["family", "hints"], OF_THE_NODE);
  if (options.protocol !== "https:") return;
  refuseOptions("an HTTPS request", options, TRUST, NODE_TRUST);
  if ((options.checkServerIdentity ?? checkServerIdentity) !== checkServerIdentity)
    throw unsupported("the option `checkServerIdentity` of an HTTPS request", NODE_TRUST);
  if (options.servername && options.servername !== options.host)
    throw unsupported("a `servername` other than the host of an HTTPS request", "put that name into the URL");
  ignoreOptions("an HTTPS request", { rejectUnauthorized: options.rejectUnauthorized === false }, ["rejectUnauthorized"], NODE_TRUST);
  ignoreOptions("an HTTPS request", options, ["maxVersion", "secureProtocol"], "the node uses TLS 1.3 where it can");
  if (!options.ciphers && !options.ecdhCurve && !options.minVersion && !options.secureOptions) return;
  const { suites, groups } = offerOf({ ...options, maxVersion: undefined, secureProtocol: undefined });
  if (new Set(suites).size < SUITES.length || new Set(groups).size < GROUPS.length)
    throw unsupported(
      "restricting the TLS versions, ciphers or curves of an HTTPS request",
      "the node offers TLS 1.2 and 1.3; omit the option",
    );
}

/** How to start each request that waits. */
const starts = new WeakMap<ClientRequest, () => void>();

/** It has no private fields, so that a constructor function can inherit from it. */
export class Agent extends EventEmitter {
  static defaultMaxSockets = Infinity;

  defaultPort = 80;
  protocol = "http:";
  options: AgentOptions;
  keepAlive: boolean;
  keepAliveMsecs: number;
  maxSockets: number;
  maxTotalSockets: number;
  maxFreeSockets: number;
  scheduling: string;
  totalSocketCount = 0;
  sockets: Record<string, Connection[]> = Object.create(null);
  requests: Record<string, ClientRequest[]> = Object.create(null);
  freeSockets = Object.create(null);

  constructor(options?: AgentOptions) {
    super();
    this.options = { ...options };
    const { keepAlive, keepAliveMsecs, maxSockets, maxTotalSockets = Infinity, maxFreeSockets, scheduling } = this.options;
    requireType("maxTotalSockets", maxTotalSockets, "number");
    if (!(maxTotalSockets >= 1)) throw outOfRange("maxTotalSockets", ">= 1", maxTotalSockets);
    this.keepAlive = keepAlive || false;
    this.keepAliveMsecs = keepAliveMsecs || 1000;
    this.maxSockets = maxSockets || Agent.defaultMaxSockets;
    this.maxTotalSockets = maxTotalSockets;
    this.maxFreeSockets = maxFreeSockets || 256;
    this.scheduling = scheduling || "lifo";
  }

  getName({ host, port, localAddress, family }: ConnectionOptions = {}): string {
    return `${host || "localhost"}:${port || ""}:${localAddress || ""}${family === 4 || family === 6 ? `:${family}` : ""}`;
  }

  addRequest(request: ClientRequest, given: ConnectionOptions): void {
    const options = { ...given, ...this.options, protocol: request.protocol };
    const name = this.getName(options);
    checkConnection(options);
    if (hasRoom(this, name)) {
      start(this, name, request, options);
      return;
    }
    const scope = host.scope();
    const later = (): void => {
      try {
        within(scope, () => start(this, name, request, options));
      } catch (error) {
        request.destroy(error as Error);
      }
    };
    starts.set(request, later);
    this.requests[name] ??= [];
    this.requests[name].push(request);
    request.once("close", () => remove(this.requests, name, request));
  }

  createSocket(_request: ClientRequest, options: ConnectionOptions, done: Created): void {
    const socket = this.createConnection(options, done);
    if (socket) done(null, socket);
  }

  createConnection(options: ConnectionOptions, _done?: Created): Connection | undefined {
    // An override may have added an option, such as `lookup`.
    if (this.createConnection !== Agent.prototype.createConnection) checkConnection(options);
    return (options.protocol === "https:" ? new SecureConnection() : new ClientConnection()).setTimeout(options.timeout ?? 0);
  }

  keepSocketAlive(): boolean {
    return false;
  }
  reuseSocket(): void {}

  destroy(): void {
    for (const socket of Object.values(this.sockets).flat()) socket.destroy();
  }
}

export class SecureAgent extends Agent {
  override defaultPort = 443;
  override protocol = "https:";
}

function hasRoom(agent: Agent, name: string): boolean {
  return (agent.sockets[name]?.length ?? 0) < agent.maxSockets && agent.totalSocketCount < agent.maxTotalSockets;
}

function remove<Item>(lists: Record<string, Item[]>, name: string, item: Item): void {
  const at = lists[name]?.indexOf(item) ?? -1;
  if (at >= 0 && lists[name].splice(at, 1) && lists[name].length === 0) delete lists[name];
}

function start(agent: Agent, name: string, request: ClientRequest, options: ConnectionOptions): void {
  let hasAnswered = false;
  const created: Created = (error, socket) => {
    if (hasAnswered) return;
    hasAnswered = true;
    if (error || !socket) return void request.destroy(error ?? undefined);
    agent.sockets[name] ??= [];
    agent.sockets[name].push(socket);
    agent.totalSocketCount++;
    socket.once("close", () => {
      remove(agent.sockets, name, socket);
      agent.totalSocketCount--;
      startWaiting(agent);
    });
    request.onSocket(socket);
  };
  agent.createSocket(request, options, created);
}

function startWaiting(agent: Agent): void {
  for (const name in agent.requests) {
    while (agent.requests[name] && hasRoom(agent, name)) {
      const [request] = agent.requests[name];
      remove(agent.requests, name, request);
      if (!request.destroyed) starts.get(request)?.();
    }
  }
}
