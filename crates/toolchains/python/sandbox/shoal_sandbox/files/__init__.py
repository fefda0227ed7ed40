"""The file system: the program, the `files` of the manifest, and /tmp in memory."""
