"""The extension modules that every Python component has."""
