/** The functions of the engine in ../../../engine. Those with an `id` start an operation, whose result arrives at `completed`. */

/** Closed when nothing refers to it. */
export type Handle<Kind extends string> = { readonly kind: Kind };
export type Bytes = Uint8Array<ArrayBuffer>;
/** A string counts as UTF-8. */
export type Input = Uint8Array | string;
export type Pairs = [name: string, value: string][];

/** The request on whose behalf the program works. */
export interface Cause {
  /** Until its response has ended. */
  exchange?: Handle<"exchange">;
  /** The turn in which its response has ended. */
  closedInTurn?: number;
  readonly headers: Pairs;
}

/** The async context. Callbacks and promise reactions run in the scope that registered them. */
export interface Scope {
  readonly cause?: Cause;
  readonly stores?: ReadonlyMap<object, unknown>;
}

/** A module with a top-level `await` has only `import`. */
export type BundledModule = { require?(): unknown; import?(): Promise<unknown> };

/** What the runtime sets, and the engine or the build calls. */
interface Hooks {
  serve(exchange: Handle<"exchange">, method: string, isSecure: boolean, authority: string, target: string, headers: Pairs): void;
  run(): void;
  /** Runs the top level without a request, and calls `prepared`. */
  prepare(): void;
  completed(id: number, error: Error | undefined, value: never): void;
  rejected(promise: Promise<unknown>, reason: unknown, isHandled: boolean): void;
  /** For a profile: the functions on the stack, the innermost first. It may be called between any two steps of the program. */
  runningFunctions(): string[];
  /** Data that the build adds, by name. */
  assets: Map<string, Bytes>;
  /** The bundle of the user's code, compiled but not run. */
  program(require: (name: string) => unknown, exported: (entry: Record<string, unknown>) => void): Promise<void>;
  /** The path of its first file. */
  entry: string;
  /** The `require` and `import` of the file at `path`, for names that the build has not resolved. */
  loader(path: string): object;
  /** The `module` of the CommonJS file at `path`, which is relative to the project. */
  newModule(path: string): object;
  /** The `module` of the CommonJS file whose top level is running. */
  module?: object;
  /** By path: how to load a module of the bundle. By the path that a package name would have: its module for each kind of load. */
  addModules(files: Record<string, BundledModule>, names: Record<string, { require?: string; import?: string }>): void;
  /** What the build puts in place of the native code of packages. */
  addons: Record<string, object>;
  /** A system call of SQLite. `data` is the bytes to write, or the length of the result. A negative result is an error number of WASI. */
  sqliteFile(name: string, file: string | number, number: number, data: Bytes | number): Input | number;
  warn(message: string): void;
  unsupported(what: string, remedy: string): Error;
}

interface Interpreter {
  evaluate(bytecode: Uint8Array): unknown;
  runJobs(): void;
  collectGarbage(): void;
  /** What QuickJS has allocated. */
  heapBytes(): number;
  /** Without an obstacle, the node copies the memory. */
  prepared(obstacle: string | undefined): void;
  limitStack(bytes: number): void;
  /** For tests: the entries in a hash bucket of a collection, of an object or (null) of the interned strings. -1 after the last bucket. */
  chainLength(table: object | null, bucket: number): number;
  scope(): Scope | undefined;
  /** Returns the earlier one. */
  swapScope(next: Scope | undefined): Scope | undefined;
}

interface System {
  environment(): Pairs;
  commandLine(): string[];
  exit(code: number): never;
  /** Monotonic milliseconds. */
  now(): number;
  random(): number;
  memoryBytes(): number;
  /** Whether the memory limit allows an allocation of this size. */
  hasRoom(bytes: number): boolean;
  print(descriptor: number, bytes: Input): void;
  readFile(path: string, start: number, length: number): Bytes;
  stat(path: string): [isDirectory: boolean, size: number, modifiedMs: number];
  readDirectory(path: string): string[];
}

/** The mounts of a Volume. A path is relative to its handle and normalized. The empty path names the handle itself. */
interface Mounts {
  mounts(): [path: string, mount: Handle<"file">][];
  fileOpen(mount: Handle<"file">, path: string, creates: boolean): Handle<"file">;
  fileRead(file: Handle<"file">, start: number, length: number): Bytes;
  fileWrite(file: Handle<"file">, start: number, bytes: Input): void;
  fileResize(file: Handle<"file">, size: number): void;
  fileStatus(file: Handle<"file">, path: string): [isDirectory: boolean, size: number, modifiedMs: number, inode: number, links: number];
  fileSetTimes(file: Handle<"file">, path: string, accessedMs: number, modifiedMs: number): void;
  fileList(mount: Handle<"file">, path: string): string[];
  fileMakeDirectory(mount: Handle<"file">, path: string): void;
  fileRemove(mount: Handle<"file">, path: string, isDirectory: boolean): void;
  fileRename(mount: Handle<"file">, path: string, newMount: Handle<"file">, newPath: string): void;
}

interface Text {
  encode(text: string, encoding: string): Bytes;
  /** Writes the whole characters that fit, as UTF-8. */
  encodeInto(text: string, target: Uint8Array): [read: number, written: number];
  decode(bytes: Uint8Array, encoding: string): string;
  byteLength(text: Input): number;
  find(bytes: Uint8Array, part: Input): number;
  compare(left: Uint8Array, right: Uint8Array): -1 | 0 | 1;
  decoder(label: string, keepsMark: boolean): [name: string, decoder: Handle<"decoder">] | undefined;
  decodePart(decoder: Handle<"decoder">, bytes: Input, isLast: boolean, isFatal: boolean): string | undefined;
  parseUrl(text: string, base: string | undefined): string[] | undefined;
  normalizeUrl(text: string): string | undefined;
  isHeaderValue(text: string): boolean;
  changeUrl(href: string, part: string, value: string): string[];
  parseQuery(text: Input): Pairs;
  escapeQuery(text: string): string;
  collator(locale: string, sensitivity: string, ignoresPunctuation: boolean): Handle<"collator">;
  collate(collator: Handle<"collator">, left: string, right: string): number;
  /** Without a level it unpacks. */
  codec(format: string, level: number | undefined): Handle<"codec">;
  codecStep(codec: Handle<"codec">, input: Uint8Array, flush: number): [output: Bytes, taken: number, hasEnded: boolean];
}

/** A body is given `whole`, or else written to the result. */
interface Io {
  cancel(id: number): void;
  sleep(id: number, millis: number): void;
  read(id: number, reader: Handle<"reader">): void;
  /** False during a read, and after the end. */
  isOpen(reader: Handle<"reader">): boolean;
  hasEnded(reader: Handle<"reader">): boolean;
  closeReader(reader: Handle<"reader">): void;
  write(id: number, writer: Handle<"writer">, bytes: Input): void;
  closeWriter(writer: Handle<"writer">, isComplete: boolean): void;
  requestBody(exchange: Handle<"exchange">): Handle<"reader">;
  respond(
    id: number,
    exchange: Handle<"exchange">,
    status: number,
    headers: Pairs,
    whole: Input | undefined,
    awaitsDelivery: boolean,
  ): Handle<"writer"> | undefined;
  closeExchange(exchange: Handle<"exchange">): void;
  send(
    id: number,
    cause: Handle<"exchange"> | undefined,
    method: string,
    url: string,
    headers: Pairs,
    whole: Input | undefined,
  ): Handle<"writer"> | undefined;
  addressFamily(text: string): number;
  resolve(id: number, name: string): void;
  connect(id: number, address: string, port: number): void;
}

export type Argon2Settings = [variant: string, version: number, memoryKib: number, passes: number, lanes: number];

interface Cryptography {
  /** Bytes that the program can keep must come from `secureBytes` in preload.ts. */
  randomBytes(length: number): Bytes;
  hash(name: string): Handle<"hash">;
  hmac(name: string, key: Input): Handle<"hash">;
  hashUpdate(state: Handle<"hash">, bytes: Input): void;
  hashCopy(state: Handle<"hash">): Handle<"hash">;
  hashDigest(state: Handle<"hash">): Bytes;
  /** The output of SHAKE in `length` bytes, or the digest of any other hash. */
  hashExtend(state: Handle<"hash">, length: number): Bytes;
  pbkdf2(hash: string, password: Input, salt: Input, rounds: number, length: number): Bytes;
  scrypt(password: Input, salt: Input, logCost: number, blockSize: number, lanes: number, length: number): Bytes;
  gcm(encrypts: boolean, key: Input, nonce: Input): Handle<"gcm">;
  /** Only before the first text. */
  gcmAssociate(gcm: Handle<"gcm">, bytes: Input): void;
  gcmUpdate(gcm: Handle<"gcm">, bytes: Input): Bytes;
  gcmTag(gcm: Handle<"gcm">): Bytes;
  /** The key includes its terminating zero. */
  bcrypt(key: Input, salt: Input, cost: number): Bytes;
  argon2(password: Input, salt: Input, secret: Input, associated: Input, settings: Argon2Settings, length: number): Bytes;
  cipher(mode: string, encrypts: boolean, key: Input, vector: Input): Handle<"cipher">;
  cipherUpdate(cipher: Handle<"cipher">, bytes: Input): Bytes;
  generateKey(kind: string, bits: number): Handle<"key">;
  readKey(der: Input): Handle<"key">;
  writeKey(key: Handle<"key">, format: string): Bytes;
  joinKey(kind: string, parts: Uint8Array[]): Handle<"key">;
  keyKind(key: Handle<"key">): [kind: string, bits: number, isPrivate: boolean];
  splitKey(key: Handle<"key">): Bytes[];
  /** `input` is the digest, or for Ed25519 the message. */
  sign(key: Handle<"key">, hash: string, saltBytes: number | undefined, isDer: boolean, input: Input): Bytes;
  verify(key: Handle<"key">, hash: string, saltBytes: number | undefined, isDer: boolean, input: Input, signature: Input): boolean;
  oaep(encrypts: boolean, key: Handle<"key">, hash: string, label: Input, bytes: Input): Bytes;
  encryptPkcs1(key: Handle<"key">, bytes: Input): Bytes;
  agree(own: Handle<"key">, other: Handle<"key">): Bytes;
  /** Cipher suites and groups have their IANA numbers. */
  tls(name: string, identityPem: string | undefined, protocols: Input[], suites: number[], groups: number[]): Handle<"tls">;
  tlsReceive(session: Handle<"tls">, records: Input): [plain: Bytes, hasClosed: boolean];
  /** Without text it closes. */
  tlsSend(session: Handle<"tls">, plain: Input | undefined): Bytes;
  /** Undefined during the handshake. */
  tlsPeer(session: Handle<"tls">): [chain: Bytes[], suite: number, group: number, protocol: string | undefined] | undefined;
  tlsExport(session: Handle<"tls">, length: number, label: Input, context: Input | undefined): Bytes;
  rootCertificates(): Bytes[];
  checkChain(session: Handle<"tls">, authoritiesPem: string, trustsPublic: boolean): void;
}

/** An integer that a number cannot hold exactly is always a `bigint`. */
export type SqliteValue = null | number | bigint | string | Uint8Array;

/** A connection is closed by `sqliteClose`, or soon after nothing refers to it or to its statements. */
interface Sqlite {
  sqliteOpen(path: string, flags: number): Handle<"database">;
  sqliteClose(database: Handle<"database">): void;
  sqliteExecute(database: Handle<"database">, sql: string): void;
  sqliteConfigure(database: Handle<"database">, option: number, isOn: boolean): void;
  sqliteInTransaction(database: Handle<"database">): boolean;
  sqliteLocation(database: Handle<"database">, schema: string): string | undefined;
  sqliteChanges(database: Handle<"database">): [latest: number, total: number, lastRow: number | bigint];
  /** Returns the number of pages. */
  sqliteBackup(source: Handle<"database">, from: string, target: Handle<"database">, into: string): number;
  sqliteSerialize(database: Handle<"database">, schema: string): Bytes;
  sqliteDeserialize(database: Handle<"database">, bytes: Uint8Array, isReadOnly: boolean): void;
  sqliteDefine(
    database: Handle<"database">,
    signature: [name: string, kind: "scalar" | "aggregate" | "window", arity: number, flags: number],
    wantsBigint: boolean,
    work: (values: SqliteValue[], phase: number, group: number) => SqliteValue,
  ): void;
  sqlitePrepare(database: Handle<"database">, sql: string): [first: Handle<"statement"> | undefined, rest: string];
  /** Resets the statement first. */
  sqliteBind(statement: Handle<"statement">, values: SqliteValue[]): void;
  /** After the last row or an error, the statement is reset. */
  sqliteStep(statement: Handle<"statement">, wantsBigint: boolean): SqliteValue[] | undefined;
  sqliteReset(statement: Handle<"statement">): void;
  sqliteIsReadOnly(statement: Handle<"statement">): boolean;
  sqliteParameters(statement: Handle<"statement">): (string | undefined)[];
  sqliteColumns(statement: Handle<"statement">, property: number): (string | undefined)[];
  sqliteExpanded(statement: Handle<"statement">): string | undefined;
}

declare const __host: Hooks & Interpreter & System & Mounts & Text & Io & Cryptography & Sqlite;
export const host = __host;
host.assets = new Map();
