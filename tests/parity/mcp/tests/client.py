"""Prints what two sessions get from the server at the URL in the first argument."""

import asyncio
import sys

from mcp import Client
from mcp.types import ToolListChangedNotification


async def use(amount: int) -> str:
    announced = asyncio.Event()
    seen: list[str] = []

    async def on_message(message: object) -> None:
        if isinstance(message, ToolListChangedNotification):
            announced.set()

    async def on_progress(progress: float, _total: float | None, _message: str | None) -> None:
        seen.append(f"{progress:g}")

    async with Client(sys.argv[1], message_handler=on_message) as client:
        # The server drops a notification until the event stream is open.
        while not announced.is_set():
            await client.call_tool("announce")
        seen.extend(tool.name for tool in (await client.list_tools()).tools)
        await client.call_tool("add", {"amount": amount}, progress_callback=on_progress)
        seen.append((await client.call_tool("add", {"amount": amount})).content[0].text)
    return " ".join(seen)


async def main() -> None:
    print(*await asyncio.wait_for(asyncio.gather(use(1), use(10)), 120), sep="\n")


asyncio.run(main())
