"""Prints what two sessions, and a client of the protocol without sessions, get from the server at the URL in the first argument."""

import asyncio
import sys

from mcp import Client
from mcp.types import ToolListChangedNotification


async def add_twice(client: Client, amount: int) -> str:
    seen = [tool.name for tool in (await client.list_tools()).tools]

    async def on_progress(progress: float, _total: float | None, _message: str | None) -> None:
        seen.append(f"{progress:g}")

    await client.call_tool("add", {"amount": amount}, progress_callback=on_progress)
    return " ".join([*seen, (await client.call_tool("add", {"amount": amount})).content[0].text])


async def with_session(amount: int) -> str:
    announced = asyncio.Event()

    async def on_message(message: object) -> None:
        if isinstance(message, ToolListChangedNotification):
            announced.set()

    async with Client(sys.argv[1], mode="legacy", message_handler=on_message) as client:
        # The server drops a notification until the event stream is open.
        while not announced.is_set():
            await client.call_tool("announce")
        return await add_twice(client, amount)


async def with_subscription(amount: int) -> str:
    async with Client(sys.argv[1]) as client, client.listen(tools_list_changed=True) as changes:
        await client.call_tool("announce")
        await anext(aiter(changes))
        return await add_twice(client, amount)


async def main() -> None:
    print(*await asyncio.wait_for(asyncio.gather(with_session(1), with_session(10), with_subscription(100)), 120), sep="\n")


asyncio.run(main())
