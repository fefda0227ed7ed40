"""The programs that need native packages."""
