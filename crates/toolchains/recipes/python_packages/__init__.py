"""Builds the extension modules of Python packages from their source distributions."""
