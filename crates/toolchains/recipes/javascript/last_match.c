/* The legacy properties of RegExp, such as `$1` and `lastMatch`. A match keeps only its input and offsets, and the getters cut the text. */
enum { SHOAL_LAST_GROUP = 10, SHOAL_LEFT_CONTEXT, SHOAL_RIGHT_CONTEXT, SHOAL_INPUT, SHOAL_MATCH_PARTS };

static struct {
    JSString *input;
    /* The whole match, the groups 1 to 9, and the parts above. */
    struct { int start, end; } parts[SHOAL_MATCH_PARTS];
} shoal_last_match;

/* Node.js has native code where the runtime uses regular expressions, so those must not replace a match of the program. */
static bool shoal_is_in_runtime(JSContext *ctx)
{
    static JSAtom runtime_file;
    if (!runtime_file)
        runtime_file = JS_NewAtom(ctx, "node:internal");
    for (JSStackFrame *frame = ctx->rt->current_stack_frame; frame; frame = frame->prev_frame) {
        JSFunctionBytecode *code = JS_GetFunctionBytecode(frame->cur_func);
        if (code)
            return code->filename == runtime_file;
    }
    return false;
}

static void shoal_record_match(JSContext *ctx, JSString *input, uint8_t **capture, int count)
{
    const uint8_t *text = str8(input);
    if (shoal_is_in_runtime(ctx))
        return;
    js_dup(JS_MKPTR(JS_TAG_STRING, input));
    if (shoal_last_match.input)
        JS_FreeValue(ctx, JS_MKPTR(JS_TAG_STRING, shoal_last_match.input));
    memset(&shoal_last_match, 0, sizeof(shoal_last_match));
    shoal_last_match.input = input;
    for (int group = 0; group < count; group++) {
        int part = min_int(group, SHOAL_LAST_GROUP);
        bool has_matched = capture[2 * group] && capture[2 * group + 1];
        shoal_last_match.parts[part].start = has_matched ? (capture[2 * group] - text) >> input->is_wide_char : 0;
        shoal_last_match.parts[part].end = has_matched ? (capture[2 * group + 1] - text) >> input->is_wide_char : 0;
        if (group > 0)
            shoal_last_match.parts[SHOAL_LAST_GROUP] = shoal_last_match.parts[part];
    }
    shoal_last_match.parts[SHOAL_LEFT_CONTEXT].end = shoal_last_match.parts[0].start;
    shoal_last_match.parts[SHOAL_RIGHT_CONTEXT].start = shoal_last_match.parts[0].end;
    shoal_last_match.parts[SHOAL_RIGHT_CONTEXT].end = shoal_last_match.parts[SHOAL_INPUT].end = input->len;
}

static JSValue shoal_match_part(JSContext *ctx, JSValueConst this_val, int part)
{
    if (!shoal_last_match.input)
        return js_empty_string(ctx->rt);
    return js_sub_string(ctx, shoal_last_match.input, shoal_last_match.parts[part].start, shoal_last_match.parts[part].end);
}

/* V8 ignores assignments too, except to `input`. */
static JSValue shoal_keep_match_part(JSContext *ctx, JSValueConst this_val, JSValueConst value, int part)
{
    return JS_UNDEFINED;
}

#define SHOAL_PART(name, part) JS_CGETSET_MAGIC_DEF(name, shoal_match_part, shoal_keep_match_part, part),
#define SHOAL_MATCH_PROPERTIES \
    SHOAL_PART("input", SHOAL_INPUT) SHOAL_PART("$_", SHOAL_INPUT) SHOAL_PART("lastMatch", 0) SHOAL_PART("$&", 0) \
    SHOAL_PART("lastParen", SHOAL_LAST_GROUP) SHOAL_PART("$+", SHOAL_LAST_GROUP) \
    SHOAL_PART("leftContext", SHOAL_LEFT_CONTEXT) SHOAL_PART("$`", SHOAL_LEFT_CONTEXT) \
    SHOAL_PART("rightContext", SHOAL_RIGHT_CONTEXT) SHOAL_PART("$'", SHOAL_RIGHT_CONTEXT) \
    SHOAL_PART("$1", 1) SHOAL_PART("$2", 2) SHOAL_PART("$3", 3) SHOAL_PART("$4", 4) SHOAL_PART("$5", 5) \
    SHOAL_PART("$6", 6) SHOAL_PART("$7", 7) SHOAL_PART("$8", 8) SHOAL_PART("$9", 9)

