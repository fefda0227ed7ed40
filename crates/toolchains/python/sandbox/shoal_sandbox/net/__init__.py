"""Sockets, name lookups, `select` and TLS."""
