"""One component for both interfaces: the setting INTERFACE chooses, at the top level."""

import os
from typing import Any

app: Any
if os.environ["INTERFACE"] == "asgi":
    from with_asgi import app
else:
    from with_wsgi import app

__all__ = ["app"]
