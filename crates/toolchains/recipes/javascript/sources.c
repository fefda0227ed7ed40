/* The text of a function, for `toString`. Each function would have a copy of the text of its inner functions, and these copies would be
   most of a program's memory. A long function of the program therefore keeps only "@START+LENGTH", its place in the script, which
   runtime/core/sources.ts looks up in a compressed copy. */
static char *shoal_function_source(JSParseState *s, const uint8_t *start, int *length)
{
    char place[32];
    if (*length <= 256 || strcmp(s->filename, "program") != 0)
        return js_strndup(s->ctx, (const char *)start, *length);
    *length = snprintf(place, sizeof(place), "@%d+%d", (int)(start - s->buf_start), *length);
    return js_strndup(s->ctx, place, *length);
}

