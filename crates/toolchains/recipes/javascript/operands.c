/* Fast paths for the operands of loops over text, such as `hash * 33 ^ text.charCodeAt(at)`. Other operands take the general code. */
static JSValue js_string_charCodeAt(JSContext *ctx, JSValueConst this_val, int argc, JSValueConst *argv);

/* The compiler would inline nothing into the cases of the interpreter, because each case is rare. */
#define SHOAL_INLINE static inline __attribute__((always_inline))

/* ToInt32 of a number below 2^63. */
SHOAL_INLINE bool shoal_to_int32(JSValueConst value, int32_t *result)
{
    if (JS_VALUE_GET_TAG(value) == JS_TAG_INT)
        *result = JS_VALUE_GET_INT(value);
    else if (JS_TAG_IS_FLOAT64(JS_VALUE_GET_TAG(value)) && fabs(JS_VALUE_GET_FLOAT64(value)) < 0x1p63)
        *result = (int32_t)(uint32_t)(int64_t)JS_VALUE_GET_FLOAT64(value);
    else
        return false;
    return true;
}

/* Lets `^`, `|` and `&` see two numbers as integers. */
SHOAL_INLINE void shoal_narrow_operands(JSValue *sp)
{
    int32_t left, right;
    if (!JS_VALUE_IS_BOTH_INT(sp[-2], sp[-1]) && shoal_to_int32(sp[-2], &left) && shoal_to_int32(sp[-1], &right)) {
        sp[-2] = js_int32(left);
        sp[-1] = js_int32(right);
    }
}

/* The result of the method call at the top of the stack, if it is the built-in `charCodeAt` within its string. Otherwise -1. */
SHOAL_INLINE int shoal_char_code(JSValue *sp)
{
    if (JS_VALUE_GET_TAG(sp[-1]) != JS_TAG_INT || JS_VALUE_GET_TAG(sp[-2]) != JS_TAG_OBJECT)
        return -1;
    JSObject *method = JS_VALUE_GET_OBJ(sp[-2]);
    if (method->class_id != JS_CLASS_C_FUNCTION || method->u.cfunc.c_function.generic != js_string_charCodeAt)
        return -1;
    JSValueConst receiver = sp[-3];
    uint32_t index = JS_VALUE_GET_INT(sp[-1]);
    /* A rope starts with its left side, which is all of it after the first general call. */
    if (JS_VALUE_GET_TAG(receiver) == JS_TAG_STRING_ROPE)
        receiver = JS_VALUE_GET_STRING_ROPE(receiver)->left;
    if (JS_VALUE_GET_TAG(receiver) != JS_TAG_STRING || index >= JS_VALUE_GET_STRING(receiver)->len)
        return -1;
    return string_get(JS_VALUE_GET_STRING(receiver), index);
}

/* The method `name` of a string or of an array, if it is a plain property of the first prototype. */
SHOAL_INLINE JSValue *shoal_built_in_method(JSContext *ctx, JSValueConst value, JSAtom name)
{
    JSProperty *property;
    JSObject *holder;
    if (name == JS_ATOM_length || __JS_AtomIsTaggedInt(name))
        return NULL;
    if (JS_VALUE_GET_TAG(value) == JS_TAG_STRING || JS_VALUE_GET_TAG(value) == JS_TAG_STRING_ROPE) {
        holder = JS_VALUE_GET_OBJ(ctx->class_proto[JS_CLASS_STRING]);
    } else if (JS_VALUE_GET_TAG(value) == JS_TAG_OBJECT && JS_VALUE_GET_OBJ(value)->class_id == JS_CLASS_ARRAY) {
        holder = find_own_property(&property, JS_VALUE_GET_OBJ(value), name) ? NULL : JS_VALUE_GET_OBJ(value)->shape->proto;
    } else {
        return NULL;
    }
    JSShapeProperty *found = holder ? find_own_property(&property, holder, name) : NULL;
    return found && !(found->flags & JS_PROP_TMASK) ? &property->u.value : NULL;
}
