/** Stacks of errors as V8 writes them, with the files and lines of the sources. */
import { host } from "./host.ts";
import { define } from "./support.ts";

const CALLER_FRAMES_MAX = 50;
const PROFILE_FRAMES_MAX = 100;

let origins: { files: string[]; lines: Uint32Array } | undefined;

/** The program's `prepareStackTrace` is not called for the errors that it reads itself. */
let isPreparing = false;

class CallSite {
  #name: string | null;
  #file: string;
  #line: number;
  #column: number;

  constructor(site: NodeJS.CallSite) {
    this.#name = site.getFunctionName() || null;
    this.#file = site.getFileName() ?? "native";
    this.#line = site.getLineNumber() ?? 0;
    this.#column = site.getColumnNumber() ?? 0;
    const [files, lines] = [host.assets.get("source files"), host.assets.get("source lines")];
    if (this.#file !== "program" || !files || !lines) return;
    origins ??= { files: host.decode(files, "utf8").split("\n"), lines: new Uint32Array(lines.buffer) };
    this.#file = origins.files[origins.lines[2 * this.#line - 2]] ?? "native";
    this.#line = origins.lines[2 * this.#line - 1];
  }

  getFunctionName(): string | null {
    return this.#name;
  }
  getFileName(): string {
    return this.#file;
  }
  getLineNumber(): number {
    return this.#line;
  }
  getColumnNumber(): number {
    return this.#column;
  }
  isNative(): boolean {
    return this.#file === "native";
  }

  toString(): string {
    const place = `${this.#file}:${this.#line}:${this.#column}`;
    return this.#name ? `${this.#name} (${place})` : place;
  }
}

for (const name of ["isEval", "isToplevel", "isConstructor", "isAsync"]) define(CallSite.prototype, { [name]: () => false });
for (const name of ["getThis", "getTypeName", "getMethodName", "getFunction", "getEvalOrigin"])
  define(CallSite.prototype, { [name]: () => null });

function headline(error: Error): string {
  try {
    return Error.prototype.toString.call(error);
  } catch {
    // A getter of a subclass whose constructor has not finished, or a getter that reads this stack.
    return "Error";
  }
}

// The program may replace, wrap or freeze `Error` and its properties.
const NativeError = Error;
const frameLimit = Object.getOwnPropertyDescriptor(Error, "stackTraceLimit");
let wantsSites = false;
let capturedSites: NodeJS.CallSite[] = [];

/** The first entry is this function. It runs no code of the program. */
function currentSites(count: number): CallSite[] {
  const usualLimit: unknown = frameLimit?.get?.call(NativeError);
  frameLimit?.set?.call(NativeError, count);
  wantsSites = true;
  try {
    new NativeError();
  } finally {
    wantsSites = false;
    frameLimit?.set?.call(NativeError, usualLimit);
  }
  const raw = capturedSites;
  capturedSites = [];
  return raw.map((site) => new CallSite(site));
}

/** `util.getCallSites` */
export function getCallSites(count?: number | object): object[] {
  const sites = currentSites(2 + (typeof count === "number" ? count : 10));
  return sites.slice(2).map((site) => ({
    functionName: site.getFunctionName() ?? "",
    scriptId: "0",
    scriptName: site.getFileName(),
    lineNumber: site.getLineNumber(),
    column: site.getColumnNumber(),
    columnNumber: site.getColumnNumber(),
  }));
}

/** The innermost line of the program on the stack. If that line is in a package, also the line of the project that led to it. */
export function callerLocation(): string | undefined {
  const sites = currentSites(CALLER_FRAMES_MAX);
  const lines = sites.map((site) => `${site.getFileName()}:${site.getLineNumber()}`).filter((line) => !/^(node|native):/.test(line));
  const own = lines.find((line) => !line.includes("node_modules/"));
  const innermost = lines.at(0)?.replace(/.*(?=node_modules\/)/, "");
  return own && own !== innermost ? `${innermost}, from ${own}` : innermost;
}

// It uses no regular expression, which would change `RegExp.lastMatch`.
host.runningFunctions = () =>
  currentSites(PROFILE_FRAMES_MAX)
    .slice(2)
    .map((site) => `${site.getFunctionName() ?? "(anonymous)"} (${site.getFileName().split("node_modules/").at(-1)})`);

function format(error: Error, raw: NodeJS.CallSite[]): unknown {
  const sites = raw.map((site) => new CallSite(site));
  if (typeof Error.prepareStackTrace !== "function" || isPreparing) {
    return [headline(error), ...sites.filter((site) => !site.isNative())].join("\n    at ");
  }
  isPreparing = true;
  try {
    return Error.prepareStackTrace(error, sites as unknown as NodeJS.CallSite[]);
  } finally {
    isPreparing = false;
  }
}

/** An old way to subclass makes one error the prototype of all others. Their stack must not show the message of the first reader. */
function holderOfStack(receiver: Error): Error {
  let holder = receiver;
  while (holder && !Object.hasOwn(holder, "stack")) holder = Object.getPrototypeOf(holder);
  return holder ?? receiver;
}

// The engine makes the result the getter and the setter of `stack`. Most stacks are never read, such as that of a file that is not found.
// The function must not refer to its error, which only the cycle collector could then free.
Error.prepareStackTrace = (_error, raw) => {
  if (wantsSites) capturedSites = raw;
  let unread: NodeJS.CallSite[] | undefined = raw;
  let stack: unknown;
  return function (this: Error, ...assigned: unknown[]): unknown {
    // An object that inherits the stack gets its own.
    if (assigned.length > 0 && holderOfStack(this) !== this) return define(this, { stack: assigned[0] });
    if (assigned.length > 0) stack = assigned[0];
    else if (unread) stack = format(holderOfStack(this), unread);
    unread = undefined;
    return stack;
  };
};
// The engine keeps the function above, and the property is the program's.
Object.defineProperty(Error, "prepareStackTrace", { value: undefined, writable: true, configurable: true });
