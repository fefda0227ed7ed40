// A server of the Model Context Protocol with sessions, in the form that the SDK's manual gives.
import { randomUUID } from "node:crypto";
import { createMcpExpressApp } from "@modelcontextprotocol/sdk/server/express.js";
import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { StreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/streamableHttp.js";
import { isInitializeRequest } from "@modelcontextprotocol/sdk/types.js";
import { z } from "zod";

const answer = (text) => ({ content: [{ type: "text", text: `${text}` }] });

function newServer() {
  const server = new McpServer({ name: "counter", version: "1.0.0" });
  let total = 0;
  server.registerTool("add", { inputSchema: { amount: z.number() } }, async ({ amount }, { _meta, sendNotification }) => {
    total += amount;
    // This travels in the response to the call.
    if (_meta?.progressToken !== undefined)
      await sendNotification({ method: "notifications/progress", params: { progressToken: _meta.progressToken, progress: total } });
    return answer(total);
  });
  // This travels in the event stream of the session.
  server.registerTool("announce", {}, async () => answer(server.sendToolListChanged()));
  return server;
}

const transports = new Map();
const app = createMcpExpressApp();

app.all("/mcp", async (request, response) => {
  let transport = transports.get(request.headers["mcp-session-id"]);
  if (!transport && isInitializeRequest(request.body)) {
    transport = new StreamableHTTPServerTransport({
      sessionIdGenerator: randomUUID,
      onsessioninitialized: (id) => void transports.set(id, transport),
      onsessionclosed: (id) => console.log(`a session has ended: ${transports.delete(id)}`),
    });
    await newServer().connect(transport);
  }
  if (transport) await transport.handleRequest(request, response, request.body);
  else response.status(400).json({ jsonrpc: "2.0", error: { code: -32000, message: "No valid session ID" }, id: null });
});

app.listen(3000);
