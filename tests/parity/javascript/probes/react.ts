// React on the server.
import { createElement, type ReactNode } from "react";
import { renderToReadableStream, renderToString } from "react-dom/server";

const Nested = ({ levels }: { levels: number }): ReactNode =>
  levels === 0 ? "core" : createElement("div", null, createElement(Nested, { levels: levels - 1 }));

const streamed = async (tree: ReactNode) => new Response(await renderToReadableStream(tree, { onError() {} })).text();

export const nestedComponents = () => streamed(createElement(Nested, { levels: 100 }));

/** Too deep for the stack of a sandbox: the page is whole, or the error names the stack. */
export async function deepComponents() {
  const levels = 300;
  const check = async (render: (tree: ReactNode) => string | Promise<string>) => {
    try {
      return (await render(createElement(Nested, { levels }))) === `${"<div>".repeat(levels)}core${"</div>".repeat(levels)}`;
    } catch (error) {
      return `${error}` === "RangeError: Maximum call stack size exceeded";
    }
  };
  return [await check(streamed), await check(renderToString)];
}
