"""The recipes that build the language engines from pinned sources. Each subpackage with a `__main__` is a recipe."""
