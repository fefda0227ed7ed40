/* libpq includes it for the width of a pager, which a sandbox cannot start. */
