"""What makes a sandbox behave like a process of CPython. It is part of the engine, and of every component."""
