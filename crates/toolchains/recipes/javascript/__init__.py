"""The recipe of the JavaScript engine."""
