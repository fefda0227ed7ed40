// Inserted into quickjs.c. Fast paths for plain data. They run no JavaScript, and return false if the general code is needed.

// After a failure, the general code tries again for each member. The limit bounds that repeated work, and ends cycles.
enum { SHOAL_JSON_DEPTH_MAX = 3 };

static JSValue JS_ToQuotedString(JSContext *ctx, JSValueConst val1);
static bool shoal_json_value(StringBuffer *out, JSValueConst value, int depth);

static bool shoal_json_string(StringBuffer *out, JSValueConst value)
{
    JSString *string = JS_VALUE_GET_TAG(value) == JS_TAG_STRING ? JS_VALUE_GET_STRING(value) : NULL;
    if (string && !string->is_wide_char) {
        const uint8_t *text = str8(string);
        uint32_t length = string->len, plain = 0;
        while (plain < length && text[plain] >= ' ' && text[plain] != '"' && text[plain] != '\\')
            plain++;
        if (plain == length)
            return !string_buffer_putc8(out, '"') && !string_buffer_write8(out, text, length) && !string_buffer_putc8(out, '"');
    }
    JSValue quoted = JS_ToQuotedString(out->ctx, value);
    return !JS_IsException(quoted) && !string_buffer_concat_value_free(out, quoted);
}

static bool shoal_json_array(StringBuffer *out, JSObject *array, int depth)
{
    JSValue length = array->prop[0].u.value;
    if (!array->fast_array || JS_VALUE_GET_TAG(length) != JS_TAG_INT || (uint32_t)JS_VALUE_GET_INT(length) != array->u.array.count)
        return false;
    string_buffer_putc8(out, '[');
    for (uint32_t index = 0; index < array->u.array.count; index++) {
        if ((index > 0 && string_buffer_putc8(out, ',')) || !shoal_json_value(out, array->u.array.u.values[index], depth))
            return false;
    }
    return !string_buffer_putc8(out, ']');
}

static bool shoal_json_object(StringBuffer *out, JSObject *object, int depth)
{
    int written = 0;
    string_buffer_putc8(out, '{');
    for (int index = 0; index < object->shape->prop_count; index++) {
        JSShapeProperty *property = &get_shape_prop(object->shape)[index];
        if (property->atom == JS_ATOM_NULL || !(property->flags & JS_PROP_ENUMERABLE))
            continue;
        if (__JS_AtomIsTaggedInt(property->atom) || (property->flags & JS_PROP_TMASK) != JS_PROP_NORMAL)
            return false;
        JSString *name = out->ctx->rt->atom_array[property->atom];
        JSValue value = object->prop[index].u.value;
        if (name->atom_type != JS_ATOM_TYPE_STRING || JS_IsUndefined(value))
            continue;
        // Integer keys must be sorted, and the largest ones are stored as strings.
        if (name->len > 0 && is_digit(string_get(name, 0)))
            return false;
        if (written++ > 0)
            string_buffer_putc8(out, ',');
        if (!shoal_json_string(out, JS_MKPTR(JS_TAG_STRING, name)) || string_buffer_putc8(out, ':') || !shoal_json_value(out, value, depth))
            return false;
    }
    return !string_buffer_putc8(out, '}');
}

static bool shoal_json_value(StringBuffer *out, JSValueConst value, int depth)
{
    char digits[16];
    switch (JS_VALUE_GET_NORM_TAG(value)) {
    case JS_TAG_STRING:
    case JS_TAG_STRING_ROPE:
        return shoal_json_string(out, value);
    case JS_TAG_INT:
        return !string_buffer_write8(out, (uint8_t *)digits, i32toa(digits, JS_VALUE_GET_INT(value)));
    case JS_TAG_FLOAT64:
        return !string_buffer_concat_value(out, isfinite(JS_VALUE_GET_FLOAT64(value)) ? value : JS_NULL);
    case JS_TAG_BOOL:
    case JS_TAG_NULL:
        return !string_buffer_concat_value(out, value);
    }
    if (!JS_IsObject(value) || depth == SHOAL_JSON_DEPTH_MAX)
        return false;
    JSObject *object = JS_VALUE_GET_OBJ(value);
    for (JSObject *owner = object; owner; owner = owner->shape->proto) {
        if ((owner->class_id != JS_CLASS_OBJECT && owner->class_id != JS_CLASS_ARRAY) || find_own_property1(owner, JS_ATOM_toJSON))
            return false;
    }
    return object->class_id == JS_CLASS_ARRAY ? shoal_json_array(out, object, depth + 1) : shoal_json_object(out, object, depth + 1);
}

// Appends the compact JSON of `value`, or nothing.
static bool shoal_write_json(StringBuffer *out, JSValueConst value)
{
    int start = out->len;
    if (out->error_status)
        return false;
    if (shoal_json_value(out, value, 0))
        return true;
    if (!out->error_status)
        out->len = start;
    return false;
}

// For `{...source}`: the empty literal takes the shape of the source, instead of adding one property at a time.
static bool shoal_spread(JSContext *ctx, JSObject *literal, JSObject *source)
{
    JSShape *empty = literal->shape, *shape = source->shape;
    // Only hashed shapes can be shared. They have no deleted properties.
    if (source->class_id != JS_CLASS_OBJECT || !shape->is_hashed || shape->prop_count == 0)
        return false;
    if (empty->prop_count > 0 || empty->proto != shape->proto)
        return false;
    for (int index = 0; index < shape->prop_count; index++) {
        JSShapeProperty *property = &get_shape_prop(shape)[index];
        if (property->flags != JS_PROP_C_W_E || JS_AtomGetKind(ctx, property->atom) == JS_ATOM_KIND_PRIVATE)
            return false;
    }
    JSProperty *values = js_realloc_rt(ctx->rt, literal->prop, sizeof(*values) * shape->prop_size);
    if (!values)
        return false;
    for (int index = 0; index < shape->prop_count; index++)
        values[index].u.value = js_dup(source->prop[index].u.value);
    literal->prop = values;
    literal->shape = js_dup_shape(shape);
    js_free_shape(ctx->rt, empty);
    return true;
}
