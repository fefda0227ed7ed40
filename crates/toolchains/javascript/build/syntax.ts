/** Reads and edits the output of esbuild. Edits keep the number of lines, so the source map stays valid. */
import { type AnyNode, type CallExpression, parse } from "acorn";

/** How a program loads a module. It selects among the `exports` of a package. */
export type LoadKind = "require" | "import";

/** What the bundled code of one file contains. */
export interface Facts {
  /** Without the names of modules that esbuild has resolved. */
  strings: Set<string>;
  /** The ways in which the file loads modules that esbuild could not resolve. */
  loads: Set<LoadKind>;
}

type Place = { node: AnyNode; parent?: Place };
type Edit = [start: number, end: number, text: string];
/** The helpers of esbuild, which renames them and their parameters to avoid the names of the program. */
type Helpers = { naming: Set<string>; require: string };

const STRING_LENGTH_MAX = 200;
const PURE = "/* @__PURE__ */ ";
/** The bundle has this helper, and so has each file that esbuild has transformed before. */
const NAMING_HELPER = /\b(__name\d*) = (?:\/\* @__PURE__ \*\/ \w+\()?\(target\d*, value\d*\) => __defProp/g;

/** For all passes of the bundler, by their code. Most sections do not change when a pass adds modules. */
const knownSections = new Map<string, Section>();

export class Script {
  readonly facts = new Map<string, Facts>();
  #sections: Section[] = [];

  /** `locate` gives the path of an input at run time. */
  constructor(code: string, inputs: ReadonlySet<string>, locate: (file: string) => string) {
    const helpers = {
      naming: new Set([...code.matchAll(NAMING_HELPER)].map((match) => match[1])),
      require: /^var (__require\d*) = \/\* @__PURE__ \*\/ \(\(x\d*\) => typeof require/m.exec(code)?.[1] ?? "require",
    };
    const headings = [...code.matchAll(/^\/\/ (.*)$/gm)].filter((heading) => inputs.has(heading[1]));
    let current: RegExpExecArray | undefined;
    for (const next of [...headings, undefined]) {
      const [start, file] = [current?.index ?? 0, current?.[1]];
      const text = code.slice(start, next?.index);
      try {
        this.#add(file, knownSections.get(text) ?? new Section(text, file && locate(file), helpers), text);
        current = next;
      } catch (error) {
        const { loc, message } = Object(error);
        // The next heading is part of a template or a comment.
        if (next && message.startsWith("Unterminated")) continue;
        if (loc) loc.line += code.slice(0, start).split("\n").length - 1;
        throw error;
      }
    }
  }

  /** The code of each file, in which functions do not depend on a helper for their names, and each file has its own `require`. */
  editedSections(): string[] {
    return this.#sections.map((section) => section.edited());
  }

  #add(file: string | undefined, section: Section, text: string): void {
    knownSections.set(text, section);
    this.#sections.push(section);
    const { strings, loads } = section.facts;
    if (file === undefined || strings.size + loads.size === 0) return;
    const { strings: earlierStrings = [], loads: earlierLoads = [] } = this.facts.get(file) ?? {};
    this.facts.set(file, { strings: new Set([...earlierStrings, ...strings]), loads: new Set([...earlierLoads, ...loads]) });
  }
}

/** The code below the heading of one file. Each section is parsed separately, so that a later pass can reuse the result. */
class Section {
  readonly facts: Facts = { strings: new Set(), loads: new Set() };
  #code: string;
  #edits: Edit[] = [];
  /** The path of the file at run time. Undefined for the helpers of esbuild. */
  #path: string | undefined;
  #helpers: Helpers;

  constructor(code: string, path: string | undefined, helpers: Helpers) {
    this.#code = code;
    this.#path = path;
    this.#helpers = helpers;
    const open: Place[] = [{ node: parse(code, { ecmaVersion: "latest", allowAwaitOutsideFunction: true }) }];
    for (let parent = open.pop(); parent; parent = open.pop()) {
      this.#visit(parent);
      for (const key in parent.node) {
        const value = Reflect.get(parent.node, key);
        if (Array.isArray(value)) for (const node of value) node && open.push({ node, parent });
        else if (value?.type && ((key !== "key" && key !== "property") || Object(parent.node).computed)) open.push({ node: value, parent });
      }
    }
  }

  edited(): string {
    let at = 0;
    const parts = this.#edits
      .sort((left, right) => left[0] - right[0])
      .map(([start, end, text]) => {
        const before = this.#code.slice(at, start);
        at = end;
        return before + text + this.#code.slice(start, end).replace(/[^\n]+/g, "");
      });
    return parts.join("") + this.#code.slice(at);
  }

  #visit(place: Place): void {
    const { node } = place;
    if (node.type === "Literal") this.#noteString(node.value);
    else if (node.type === "TemplateElement") this.#noteString(node.value.cooked);
    else if (node.type === "ImportExpression") this.#relocate(node, "import", "import".length, true);
    else if (node.type === "Identifier" && node.name === this.#helpers.require) this.#visitRequire(place);
    else if (node.type === "CallExpression") {
      const callee = node.callee.type === "Identifier" ? node.callee.name : "";
      const member = node.callee.type === "MemberExpression" && Object(node.callee.property).name;
      if (this.#helpers.naming.has(callee)) this.#visitNaming(node, place);
      else if (member === "createRequire" || /^(createRequire|globRequire|globImport)/.test(callee) || this.#isImportedCreateRequire(node))
        this.facts.loads.add(callee.startsWith("globImport") ? "import" : "require");
    }
  }

  /** esbuild writes the call of an imported function as `(0, module.name)(…)`. */
  #isImportedCreateRequire({ callee }: CallExpression): boolean {
    return callee.type === "SequenceExpression" && this.#code.endsWith(".createRequire", callee.end);
  }

  #visitRequire({ node, parent }: Place): void {
    const user = parent?.node;
    if (user?.type === "UnaryExpression") return;
    const isLiteral = user?.type === "CallExpression" && user.callee === node && user.arguments[0]?.type === "Literal";
    const member = user?.type === "MemberExpression" && Object(user.property).name;
    const isOtherMember = member !== false && member !== "resolve";
    if (member === "resolveImport") this.facts.loads.add("import");
    const key = user?.type === "Property" && user.shorthand ? "require: " : "";
    this.#relocate(node, "require", node.end - node.start, !isLiteral && !isOtherMember, key);
  }

  #relocate(node: AnyNode, kind: LoadKind, length: number, isComputed: boolean, prefix = ""): void {
    if (this.#path === undefined) return;
    if (isComputed) this.facts.loads.add(kind);
    this.#edits.push([node.start, node.start + length, `${prefix}__host.loader(${JSON.stringify(this.#path)}).${kind}`]);
  }

  /**
   * esbuild renames functions and classes, and restores their names with a helper. Programs send the text of a function to a browser,
   * which lacks that helper. So a call is removed if the name is right without it, and is otherwise written out.
   */
  #visitNaming(call: CallExpression, { parent }: Place): void {
    const [target, literal] = call.arguments;
    if (call.arguments.length !== 2 || literal.type !== "Literal" || !parent) return;
    const [name, block] = [literal.value, parent.parent];
    const start = this.#code.endsWith(PURE, call.start) ? call.start - PURE.length : call.start;
    const body = Object(block?.node).body;
    const statements: AnyNode[] = Array.isArray(body) ? body : [];
    const isDeclared = (node: AnyNode): boolean => node.type === "FunctionDeclaration" && node.id?.name === name;
    const owner = target.type === "ThisExpression" && block?.node.type === "StaticBlock" ? block.parent?.parent : undefined;
    if (owner && block && statements.length === 1 && naturalName(owner.node, owner.parent?.node) === name) {
      this.#edits.push([block.node.start, block.node.end, ""]);
    } else if (
      target.type === "Identifier" &&
      target.name === name &&
      parent.node.type === "ExpressionStatement" &&
      statements.some(isDeclared)
    ) {
      this.#edits.push([parent.node.start, parent.node.end, ""]);
    } else if (target.type.endsWith("FunctionExpression") && naturalName(target, parent.node) === name && isOperand(call, parent.node)) {
      this.#edits.push([start, target.start, ""], [target.end, call.end, ""]);
    } else {
      const descriptor = `, "name", { value: ${JSON.stringify(name)}, configurable: true })`;
      this.#edits.push([start, target.start, "Object.defineProperty("], [target.end, call.end, descriptor]);
    }
  }

  #noteString(value: unknown): void {
    if (typeof value === "string" && value && value.length <= STRING_LENGTH_MAX) this.facts.strings.add(value);
  }
}

/** Whether a function can take the place of `call` without parentheses. */
function isOperand(call: CallExpression, parent: AnyNode): boolean {
  return parent.start < call.start && parent.type !== "ExpressionStatement";
}

/** The name that JavaScript gives to a function or class which is a child of `parent`. */
function naturalName(value: AnyNode, parent: AnyNode | undefined): unknown {
  const isProperty = (parent?.type === "Property" || parent?.type === "PropertyDefinition") && !parent.computed;
  const isAssignment = parent?.type === "AssignmentPattern" || (parent?.type === "AssignmentExpression" && parent.operator === "=");
  const holder = isProperty ? parent.key : isAssignment ? parent.left : parent?.type === "VariableDeclarator" ? parent.id : undefined;
  return Object(value).id?.name ?? (holder?.type === "Identifier" ? holder.name : holder?.type === "Literal" ? holder.value : undefined);
}
