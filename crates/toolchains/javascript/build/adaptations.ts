/** Small changes to the files of popular packages. A file that does not match stays unchanged. */

const NO_TELEMETRY = "@nestjs/observe sends no telemetry, because it needs a thread; use the traces and metrics of Shoal";

const ADAPTATIONS: [file: RegExp, text: RegExp, replacement: string][] = [
  // React catches a full stack, and renders the rest in a new task. That loses elements, or never ends if the stack is full again while it
  // creates the task. The stack of a sandbox is full sooner than in Node.js, so the render fails with the `RangeError` instead.
  [/\/react-dom[^/]*\/cjs\//, /"Maximum call stack size exceeded" ===\s+[\w$]+\.message/g, "(false && $&)"],
  // Early releases of UglifyJS 2 evaluate their sources with `node:vm`. Jade, the default of Express, loads such a release for a filter.
  [/\/uglify-js\/tools\/node\.js$/, /^.*vm\.createContext\(.*/s, 'exports.minify = exports.parse = () => require("vm").createContext();'],
  // Socket.IO offers its client script in Brotli without checking that `node:zlib` has it, so one request could end the server.
  [/\/socket\.io\/dist\/index\.js$/, /(\.encodings\(\[)"br", /, "$1"],
  // A new project of NestJS has this module. It bounds the data that it keeps for its thread.
  [/\/@nestjs\/observe\/.*\.worker\.js$/, /^ {4}onModuleInit\(\) \{$/m, `$& return __host.warn("${NO_TELEMETRY}");`],
];

export function adapted(path: string, source: string): string {
  return ADAPTATIONS.reduce((text, [file, old, replacement]) => (file.test(path) ? text.replace(old, replacement) : text), source);
}
