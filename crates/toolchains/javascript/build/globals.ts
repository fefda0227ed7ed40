/**
 * A function of the engine has at most 65,534 variables, and the ES modules of a program share one function. The excess becomes global `let`
 * variables, which have no limit and are not properties of `globalThis`. They are slower, and `new Function` sees them.
 */
import { type FunctionDeclaration, parse, type VariableDeclaration } from "acorn";

/** The code of one file. `origins` has two numbers for each line. */
export type Piece = { text: string; origins: Uint32Array };

type Declaration = FunctionDeclaration | VariableDeclaration;

/** Leaves room for the variables of blocks. */
const LOCALS_MAX = 64_000;

/** esbuild declares one name in each line, except for the variables of a module that is loaded later. */
const DECLARATION = /^(?:var [^=\n]*|function|async function)/gm;

const ASSIGNMENT = /[\w$]+(?= (?:\|\||&&|\?\?)?= )/g;

/** The pieces with assignments in place of the declarations that are too many. `names` must be declared before they run. */
export function withGlobalNames(pieces: Piece[]): { pieces: Piece[]; names: string[] } {
  const excess = pieces.flatMap(({ text }) => text.match(DECLARATION) ?? []).flatMap((line) => line.split(",")).length - LOCALS_MAX;
  if (excess <= 0) return { pieces, names: [] };
  const declarations = pieces.map(({ text }) =>
    parse(text, { ecmaVersion: "latest", allowAwaitOutsideFunction: true }).body.filter(
      (node) => node.type === "FunctionDeclaration" || node.type === "VariableDeclaration",
    ),
  );
  const names = new Set(movable(declarations.flat(), pieces).slice(0, excess));
  const parts = pieces.map((piece, at) => assigned(piece, declarations[at], names));
  return { pieces: [...parts.flatMap(({ hoisted }) => hoisted), ...parts.flatMap(({ rest }) => rest)], names: [...names] };
}

/** Functions come first, because they hold no secret. Long names are the least likely to occur in other code. */
function movable(declarations: Declaration[], pieces: Piece[]): string[] {
  // Inside a function expression, its name is a constant.
  const targets = new Set(pieces.flatMap(({ text }) => text.match(ASSIGNMENT) ?? []));
  const functions = declarations.flatMap((node) => (node.type === "FunctionDeclaration" && !targets.has(node.id.name) ? node.id.name : []));
  const lists = declarations.flatMap((node) => (node.type === "VariableDeclaration" && node.kind === "var" ? [node.declarations] : []));
  const variables = lists.filter((list) => list.length === 1 || list.every(({ init }) => !init)).flat();
  return [functions, variables.flatMap(({ id }) => (id.type === "Identifier" ? id.name : []))].flatMap((names) =>
    names.filter((name) => !(name in globalThis)).sort((left, right) => right.length - left.length),
  );
}

/** The statement that takes the place of `node`, if that declares one of `names`. */
function replacement(node: Declaration, text: string, names: Set<string>): string | undefined {
  if (node.type === "FunctionDeclaration")
    return names.has(node.id.name) ? `${node.id.name} = ${text.slice(node.start, node.end)};` : undefined;
  const declared: string[] = node.declarations.map(({ id }) => Object(id).name);
  const kept = declared.filter((name) => !names.has(name));
  if (kept.length === declared.length) return undefined;
  if (declared.length === 1) return text.slice(node.start + "var".length, node.end);
  return kept.length > 0 ? `var ${kept};` : "";
}

/** esbuild gives each top-level statement its own lines. */
function assigned({ text, origins }: Piece, declarations: Declaration[], names: Set<string>): { hoisted: Piece[]; rest: Piece[] } {
  const [hoisted, rest]: Piece[][] = [[], []];
  let [position, line] = [0, 0];
  const takeUntil = (end: number): Piece => {
    const [taken, first] = [text.slice(position, end), line];
    [position, line] = [end, line + taken.split("\n").length - 1];
    return { text: taken, origins: origins.subarray(2 * first, 2 * line) };
  };
  for (const node of declarations) {
    const statement = replacement(node, text, names);
    if (statement === undefined) continue;
    rest.push(takeUntil(node.start));
    const whole = takeUntil(text.indexOf("\n", node.end) + 1);
    (node.type === "FunctionDeclaration" ? hoisted : rest).push({ ...whole, text: statement + whole.text.slice(node.end - node.start) });
  }
  return { hoisted, rest: [...rest, takeUntil(text.length)] };
}
