"""One component for all interfaces: the setting INTERFACE chooses, at the top level."""

import os
from typing import Any

app: Any
if os.environ["INTERFACE"] == "asgi":
    from with_asgi import app
elif os.environ["INTERFACE"] == "fastapi":
    from native.with_fastapi import app
else:
    from with_wsgi import app

__all__ = ["app"]
