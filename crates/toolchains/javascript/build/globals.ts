/**
 * A function of the engine has at most 65,534 variables, and the ES modules of a program share one function. The names of a larger program
 * therefore become global `let` variables, which have no limit and are not properties of `globalThis`, but are slower.
 */
import { parse } from "acorn";

/** The code of one file. `origins` has two numbers for each line. */
export type Piece = { text: string; origins: Uint32Array };

/** Leaves room for the variables of blocks. */
const LOCALS_MAX = 50_000;

const DECLARATION = /^(var|function|async function)\b/gm;

/** The pieces with assignments in place of declarations, if they have too many. `names` must then be declared before they run. */
export function withGlobalNames(pieces: Piece[]): { pieces: Piece[]; names: string[] } {
  const count = pieces.reduce((sum, { text }) => sum + (text.match(DECLARATION)?.length ?? 0), 0);
  if (count <= LOCALS_MAX) return { pieces, names: [] };
  const names = new Set<string>();
  const parts = pieces.map((piece) => assigned(piece, names));
  return { pieces: [...parts.flatMap(({ hoisted }) => hoisted), ...parts.flatMap(({ rest }) => rest)], names: [...names] };
}

/** esbuild gives each top-level statement its own lines. A name that the runtime may use stays local. */
function assigned({ text, origins }: Piece, names: Set<string>): { hoisted: Piece[]; rest: Piece[] } {
  const [lines, hoisted, rest]: [string[], Piece[], Piece[]] = [text.split(/(?<=\n)/), [], []];
  const isFree = (name: unknown): name is string => typeof name === "string" && !(name in globalThis);
  let line = 0;
  const take = (end: number): Piece => {
    const start = line;
    line = end;
    return { text: lines.slice(start, end).join(""), origins: origins.subarray(2 * start, 2 * end) };
  };
  let [offset, lineAtOffset] = [0, 0];
  const lineOf = (position: number): number => {
    while (offset + lines[lineAtOffset].length <= position) offset += lines[lineAtOffset++].length;
    return lineAtOffset;
  };
  for (const node of parse(text, { ecmaVersion: "latest", allowAwaitOutsideFunction: true }).body) {
    const isFunction = node.type === "FunctionDeclaration";
    const patterns = isFunction
      ? [node.id]
      : node.type === "VariableDeclaration" && node.kind === "var"
        ? node.declarations.map(({ id }) => id)
        : [];
    const declared = patterns.map((pattern) => Object(pattern).name);
    if (declared.length === 0 || !declared.every(isFree)) continue;
    for (const name of declared) names.add(name);
    rest.push(take(lineOf(node.start)));
    const [start, whole] = [offset, take(lineOf(node.end - 1) + 1)];
    // A function expression with a name could not assign to that name.
    const statement = isFunction
      ? `${node.id.name} = ${text.slice(node.start, node.id.start)}${text.slice(node.id.end, node.end)};`
      : text.slice(node.start + "var".length, node.end);
    (isFunction ? hoisted : rest).push({ ...whole, text: text.slice(start, node.start) + statement + whole.text.slice(node.end - start) });
  }
  return { hoisted, rest: [...rest, take(lines.length)] };
}
