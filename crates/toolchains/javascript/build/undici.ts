/**
 * undici parses HTTP with WebAssembly, which a sandbox does not have. Packages such as cheerio depend on undici for a side feature, so it
 * must load. It is refused when it would connect.
 */
import { packageOf } from "./paths.ts";

const REFUSAL = `__host.unsupported("a connection of undici, whose parser is WebAssembly,", "use the global fetch or node:http")`;
const IGNORED = JSON.stringify("the global fetch ignores the dispatcher of undici, because the node makes all HTTP connections");

const CHANGES: [pattern: RegExp, replacement: string][] = [
  // Before version 7, the import starts to compile the parser, and nothing handles a failure.
  [/^llhttpPromise\.catch\(\)$/m, "llhttpPromise.catch(() => {})"],
  // Otherwise the program would first be asked for an egress rule that does not help.
  [/^ {2}return function connect \(.*, callback\) \{$/m, `$& return void process.nextTick(callback, ${REFUSAL});`],
  // For a program with its own `connect`.
  [/llhttpInstance = (await llhttpPromise|lazyllhttp\(\))$/m, `throw ${REFUSAL}`],
  // Version 8 expects Zstandard, which the engine lacks.
  [/createZstdDecompress\.bind\(/, "createZstdDecompress?.bind("],
  [/^(module\.exports\.setGlobalDispatcher = )(\w+)$/m, `$1(agent) => { __host.warn(${IGNORED}); $2(agent) }`],
];

export function withoutUndiciParser(path: string, source: string): string {
  if (!packageOf(path)?.endsWith("node_modules/undici")) return source;
  return CHANGES.reduce((text, [pattern, replacement]) => text.replace(pattern, replacement), source);
}
