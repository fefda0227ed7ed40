"""Standard modules that the engine lacks. They can be imported, and fail when they are used."""
