"""A server of the Model Context Protocol, for mcp_client.py and the client of tests/parity/mcp. Each session has its own total."""

from collections import Counter

from mcp.server.mcpserver import Context, MCPServer

server = MCPServer("counter")
totals = Counter[str]()


@server.tool()
async def add(amount: int, context: Context) -> str:
    session = context.headers.get("mcp-session-id", "none")
    totals[session] += amount
    # This travels in the response to the call.
    await context.report_progress(totals[session])
    return str(totals[session])


@server.tool()
async def announce(context: Context) -> str:
    # This travels in the event stream of the session.
    await context.session.send_tool_list_changed()
    # Since 2026, the protocol has subscriptions instead of sessions.
    await context.notify_tools_changed()
    return ""


if __name__ == "__main__":
    server.run("streamable-http")
