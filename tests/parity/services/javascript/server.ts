// Serves the functions of the guides as `/FUNCTION?ARGUMENT`.

import { createServer } from "node:http";
import { order, stock } from "./database.ts";
import { createUpload, downloadUrl, uploadedSize } from "./uploads.ts";

const routes: Record<string, (argument: string) => Promise<unknown>> = {
  "/order": (item) => order(item).then(() => "ordered", String),
  "/stock": stock,
  "/upload": async (size) => JSON.stringify(await createUpload(Number(size))),
  "/size": uploadedSize,
  "/download": downloadUrl,
};

createServer(async (request, response) => {
  const [path, argument] = (request.url ?? "").split("?");
  response.end(String(await routes[path]?.(argument)));
}).listen(3000);
