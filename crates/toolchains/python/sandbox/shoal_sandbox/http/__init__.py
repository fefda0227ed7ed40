"""Outgoing requests through the node, which has the rules of `egress` and the links."""
