from typing import Any


def blocking(get_response: Any) -> Any:
    """Like WhiteNoise, it has no asynchronous form: with ASGI it waits in a thread for the loop."""
    return lambda request: get_response(request)
