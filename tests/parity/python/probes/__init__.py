"""Small programs whose results must be equal in CPython and on Shoal."""

import inspect

from . import clients, crypto, databases, sqlite, standard

PROBES = {
    name: function
    for module in (clients, crypto, databases, sqlite, standard)
    for name, function in inspect.getmembers(module, inspect.isfunction)
    if function.__module__ == module.__name__ and not name.startswith("_")
}
