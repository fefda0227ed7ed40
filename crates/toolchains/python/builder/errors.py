"""How a build fails."""


class BuildError(Exception):
    """Its text names the cause and the remedy."""
