"""The source of QuickJS, from the crate rquickjs-sys, and Shoal's changes to it."""

from pathlib import Path

from recipes.workshop import Rust, edit, emptied, synchronize

# The version of rquickjs in the engine's Cargo.toml.
VERSION = "0.15.0"
CHECKSUM = "a0204d8d85764c3e52c58764a91cfcd962d4f3eeb7cba6f37f570e86d4c3a940"


def inserted(name: str) -> str:
    """The replacement that puts a file of this directory before its anchor."""
    return Path(__file__).with_name(name).read_text("utf-8") + "{anchor}"


# A job runs in the async context of the `then` or `await` that requested it.
ASYNC_CONTEXT = {
    "typedef struct JSJobEntry {": "JSValue js_async_context = JS_UNDEFINED; {anchor} JSValue async_context;",
    "e->job_func = job_func;": "{anchor} e->async_context = js_dup(js_async_context);",
    "res = e->job_func(": "JSValue earlier = js_async_context; js_async_context = e->async_context; JS_FreeValue(ctx, earlier); {anchor}",
    "} JSPromiseReactionData;": "JSValue async_context; {anchor}",
    "rd->handler = js_dup(handler);": "{anchor} rd->async_context = js_dup(js_async_context);",
    "JS_FreeValueRT(rt, rd->handler);": "{anchor} JS_FreeValueRT(rt, rd->async_context);",
    "JS_MarkValue(rt, rd->handler, mark_func);": "{anchor} JS_MarkValue(rt, rd->async_context, mark_func);",
    "args[4] = value;\n        JS_EnqueueJob(ctx, promise_reaction_job, 5, args);": (
        "JSValue outer = js_async_context; js_async_context = rd->async_context; {anchor} js_async_context = outer;"
    ),
}

# The overflow check sees only the stack in linear memory, which some recursions, such as JSON.parse, hardly use.
# Padding makes them reach the limit before the host's native stack is full.
STACK_PADDING = {
    "bool js_check_stack_overflow(JSRuntime *rt, size_t alloca_size)\n{": (
        '__attribute__((always_inline)) {anchor} char padding[192]; __asm__ volatile("" : : "r"(padding));'
    ),
}

SHORT_SOURCES = {
    "static __exception int js_parse_class(": inserted("sources.c"),
    "js_strndup(ctx, (const char *)class_start_ptr, ": "shoal_function_source(s, class_start_ptr, &",
    "s->last_ptr - ptr;\n            fd->source = js_strndup(ctx, (const char *)ptr, fd->source_len)": (
        "s->last_ptr - ptr; fd->source = shoal_function_source(s, ptr, &fd->source_len)"
    ),
    "js_strndup(ctx, (const char *)ptr, fd->source_len)": "shoal_function_source(s, ptr, &fd->source_len)",
    # The bytecode of the runtime keeps only the start of a long function's text.
    "bc_put_leb128(s, b->source_len);": "int kept = b->source_len > 1024 ? 256 : b->source_len; bc_put_leb128(s, kept);",
    "&s->dbuf, b->source, b->source_len": "&s->dbuf, b->source, kept",
}

# Each sandbox draws its own hash keys.
SECRET_HASH_KEYS = {
    "static JSMapRecord *map_add_record(": inserted("hashing.c"),
    "uint64_t shape_hash_mul[2];": "bool has_secret_keys; {anchor}",
    # Until then, a string that is not an atom must not cache its hash.
    "== 0)\n        p->hash = h;": "== 0 && rt->has_secret_keys) p->hash = h;",
    # A property table from the image takes the new seed when it grows.
    "sh->prop_hash_mask = new_hash_mask;\n        memcpy(": "sh->prop_hash_seed = ctx->rt->prop_hash_seed; {anchor}",
}

SHAPE_CACHE = {
    "static void js_trigger_gc(JSRuntime *rt, size_t size)\n{": (
        inserted("shapes.c") + "if (unlikely(shoal_shapes.misses > SHOAL_SHAPE_MISSES_MAX)) shoal_release_shapes(rt);"
    ),
    "void JS_RunGC(JSRuntime *rt)\n{": "{anchor} shoal_release_shapes(rt);",
    # The shape that an object is about to leave. Because the cache refers to it, QuickJS copies it instead of changing it.
    "} else if (JS_REF_COUNT(sh) != 1) {": "} if (JS_REF_COUNT(sh) == 1) shoal_keep_shape(ctx->rt, sh); if (JS_REF_COUNT(sh) != 1) {",
    "return &p->prop[p->shape->prop_count - 1];": "shoal_keep_shape(ctx->rt, p->shape); {anchor}",
}

# JSON.stringify and the spread of objects are a third of the time of a typical JSON response.
PLAIN_DATA = {
    "static __exception int JS_CopyDataProperties(": inserted("plain_data.c"),
    "gpn_flags = JS_GPN_STRING_MASK | JS_GPN_SYMBOL_MASK | JS_GPN_ENUM_ONLY;": (
        "if (!setprop && !pexcl && shoal_spread(ctx, JS_VALUE_GET_OBJ(target), p)) return 0; {anchor}"
    ),
    "indent1 = JS_UNDEFINED;": (
        "if (JS_IsUndefined(jsc->replacer_func) && JS_IsUndefined(jsc->property_list) && JS_IsEmptyString(jsc->gap)"
        " && shoal_write_json(jsc->b, val)) { JS_FreeValue(ctx, val); return 0; } {anchor}"
    ),
}

# The interpreter's share of a server-rendered page.
INTERPRETER = {
    # WebAssembly has no indirect jump, so computed `goto` only adds a second table.
    "#define DIRECT_DISPATCH  1": "#define DIRECT_DISPATCH 0",
    "static inline int string_get(": "__attribute__((always_inline)) {anchor}",
    "static inline JSShapeProperty *find_own_property(": "__attribute__((always_inline)) {anchor}",
    "static bool needs_backtrace(JSValue exc)": inserted("operands.c"),
    **{f"CASE(OP_{name}):": "{anchor} shoal_narrow_operands(sp);" for name in ("and", "or", "xor")},
    "get_field2_slow_path:": """{anchor};
        JSValue *method = shoal_built_in_method(ctx, sp[-1], atom);
        if (method) { *sp++ = js_dup(*method); BREAK; }""",
    "CASE(OP_call_method):": """{anchor}
        if (get_u16(pc) == 1 && (i = shoal_char_code(sp)) >= 0) {
            JS_FreeValue(ctx, sp[-3]); JS_FreeValue(ctx, sp[-2]); sp -= 2; sp[-1] = js_int32(i); pc += 2; BREAK;
        }""",
}

HEAP_SIZE = {
    "void JS_ComputeMemoryUsage(": "size_t shoal_heap_bytes(JSContext *ctx) { return ctx->rt->malloc_state.malloc_size; } {anchor}",
}

# With the flag v, characters such as `-` and `::` are reserved only inside a class.
UNICODE_SETS = {
    "if (s->unicode_sets && p[1] == c) {": "if (inclass && s->unicode_sets && p[1] == c) {",
    "if (s->unicode_sets) {\n            /* invalid characters": "if (inclass && s->unicode_sets) { /* invalid characters",
}

# Programs are tested on V8, and rely on these parts of its behavior that the standard does not define.
LIKE_V8 = {
    # `stack` is an own property of each error. The slot only records that an error has had its stack.
    "p->u.object_data = stack;": (
        "p->u.object_data = JS_TRUE; JS_DefinePropertyValue(ctx, error_obj, JS_ATOM_stack, stack, JS_PROP_WRITABLE | JS_PROP_CONFIGURABLE);"
    ),
    'JS_CGETSET_DEF("stack", js_error_get_stack, js_error_set_stack ),': "",
    # The text of a stack is written when it is first read. The runtime returns a function for that, which is the getter and the setter.
    "if (JS_IsUndefined(ctx->error_back_trace))\n        ctx->error_back_trace = js_dup(stack);": """{anchor}
        if (JS_IsFunction(ctx, stack) && (has_filter_func || can_store_error_stack(error_obj) || can_add_backtrace(error_obj))) {
            if (!has_filter_func && can_store_error_stack(error_obj))
                set_value(ctx, &JS_VALUE_GET_OBJ(error_obj)->u.object_data, JS_TRUE);
            JS_DefinePropertyGetSet(ctx, error_obj, JS_ATOM_stack, stack, js_dup(stack), JS_PROP_CONFIGURABLE);
        } else""",
    "static JSValue js_array_sort(JSContext *ctx, JSValueConst this_val,": inserted("sort.c"),
    "rqsort(array, pos, sizeof(*array), js_array_cmp_generic, &asc);": "shoal_sort(array, pos, &asc);",
    "static JSValue js_regexp_exec(JSContext *ctx, JSValueConst this_val,": inserted("last_match.c"),
    "group_name_ptr = lre_get_groupnames(re_bytecode);\n        if (": "shoal_record_match(ctx, str, capture, capture_count); {anchor}",
    "last_index = end;\n        if (next_src_pos < start) {": (
        "shoal_record_match(ctx, str, capture, lre_get_capture_count(re_bytecode)); {anchor}"
    ),
    'JS_CFUNC_DEF("escape", 1, js_regexp_escape ),': "{anchor} SHOAL_MATCH_PROPERTIES",
}

FOR_SPEED = SHAPE_CACHE | PLAIN_DATA | INTERPRETER

EDITS = {
    "quickjs/quickjs.c": ASYNC_CONTEXT | STACK_PADDING | SHORT_SOURCES | SECRET_HASH_KEYS | FOR_SPEED | HEAP_SIZE | LIKE_V8,
    "quickjs/libregexp.c": UNICODE_SETS,
}


def prepare(rust: Rust, directory: Path) -> None:
    source = rust.crate("rquickjs-sys", VERSION, CHECKSUM)

    def copy_and_edit() -> None:
        # Cargo does not watch the C files. It compiles them again because the copy of build.rs is new.
        synchronize(source, emptied(directory))
        edit(directory, EDITS)

    rust.shop.step("quickjs-edits", [CHECKSUM, repr(EDITS)], copy_and_edit)
