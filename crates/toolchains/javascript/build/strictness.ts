/** Gives each module its own mode. ES modules are strict, and code in a strict function cannot leave that mode. */
import { type Piece, withGlobalNames } from "./globals.ts";

/** esbuild wraps each file of CommonJS in a function, and keeps its "use strict". The declaration itself runs nothing. */
const COMMONJS = /^\/\/ .*\nvar \S+ = __commonJS\d*\(/;

/** What CommonJS can use of an ES module: its exports, its initializer, and the table of a computed `require`. */
const SHARED = /^var (\S+)( = \{\};$| = __esm\d*\(| = __glob\d*\(|(?<= glob\S+);$)/gm;

/**
 * Moves the files of CommonJS to the front, and the rest into a strict function. `lines` has two numbers for each line of
 * `texts`, and is reordered alike. `globals` are the variables that the code assigns without declaring them.
 */
export function withOwnModes(texts: string[], lines: Uint32Array): { code: string; lines: Uint32Array; globals: string[] } {
  let end = 0;
  const sections = texts.map((text, at) => {
    const start = end;
    end += 2 * (text.split("\n").length - 1);
    // The first section has the helpers of esbuild.
    return { text, origins: lines.subarray(start, end), isStrict: at > 0 && !COMMONJS.test(text) };
  });
  const outer = sections.filter(({ isStrict }) => !isStrict);
  const { pieces: inner, names: globals } = withGlobalNames(sections.filter(({ isStrict }) => isStrict));
  const textOf = (some: Piece[]): string => some.map(({ text }) => text).join("");
  const shared: string[] = [];
  const strict = textOf(inner).replace(SHARED, (_, name, rest) => {
    shared.push(`var ${name};`);
    return name + rest;
  });
  const reordered = lines.slice();
  let position = 0;
  for (const { origins } of [...outer, ...inner]) {
    reordered.set(origins, position);
    position += origins.length;
  }
  return { code: `${textOf(outer)}${shared.join("")} return (async () => { "use strict"; ${strict}})();`, lines: reordered, globals };
}
