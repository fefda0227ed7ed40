"""Incoming requests, for WSGI and ASGI."""
