// Inserted into quickjs.c. The hash keys in a component's memory image are public, so each sandbox replaces them.

static JSMapState *shoal_map_of(JSObject *object)
{
    return object->class_id >= JS_CLASS_MAP && object->class_id <= JS_CLASS_WEAKSET ? object->u.map_state : NULL;
}

static void shoal_rehash_atoms(JSRuntime *rt)
{
    memset(rt->atom_hash, 0, rt->atom_hash_size * sizeof(*rt->atom_hash));
    for (int index = 1; index < rt->atom_size; index++) {
        JSAtomStruct *atom = rt->atom_array[index];
        if (atom_is_free(atom) || atom->atom_type == JS_ATOM_TYPE_SYMBOL)
            continue;
        atom->hash = hash_string(rt, atom, atom->atom_type) & JS_ATOM_HASH_MASK;
        uint32_t *bucket = &rt->atom_hash[atom->hash & (rt->atom_hash_size - 1)];
        atom->hash_next = *bucket;
        *bucket = index;
    }
}

static void shoal_rehash_map(JSContext *ctx, JSMapState *map)
{
    struct list_head *link;
    memset(map->hash_table, 0, map->hash_size * sizeof(*map->hash_table));
    list_for_each(link, &map->records) {
        JSMapRecord *record = list_entry(link, JSMapRecord, link);
        if (record->empty)
            continue;
        record->hash = map_hash_key(ctx, record->key);
        JSMapRecord **bucket = &map->hash_table[record->hash & (map->hash_size - 1)];
        record->hash_next = *bucket;
        *bucket = record;
    }
}

// Call it only once: afterwards strings cache their hashes, and there is no list of strings.
void shoal_draw_hash_keys(JSContext *ctx)
{
    JSRuntime *rt = ctx->rt;
    struct { uint64_t strings[WYHASH_KEY_WORDS], shapes[2]; uint32_t properties; } keys;
    if (js_random_bytes(rt, &keys, sizeof(keys)))
        abort();
    memcpy(rt->hash_key, keys.strings, sizeof(rt->hash_key));
    // Existing shapes stay valid, because each stores its own hash and seed.
    rt->shape_hash_mul[0] = keys.shapes[0] | 1;
    rt->shape_hash_mul[1] = keys.shapes[1] | 1;
    rt->prop_hash_seed = keys.properties >> 1;

    shoal_rehash_atoms(rt);
    struct list_head *link;
    list_for_each(link, &rt->gc_obj_list) {
        JSGCObjectHeader *header = list_entry(link, JSGCObjectHeader, link);
        JSMapState *map = JS_GC_TYPE(header) == JS_GC_OBJ_TYPE_JS_OBJECT ? shoal_map_of((JSObject *)header) : NULL;
        if (map && map->record_count > 0)
            shoal_rehash_map(ctx, map);
    }
    rt->has_secret_keys = true;
}

// The number of entries in a bucket, or -1 after the last bucket. See `chainLength` in host.ts.
int shoal_chain_length(JSContext *ctx, JSValueConst table, uint32_t bucket)
{
    JSRuntime *rt = ctx->rt;
    JSObject *object = JS_IsObject(table) ? JS_VALUE_GET_OBJ(table) : NULL;
    JSMapState *map = object ? shoal_map_of(object) : NULL;
    if (bucket >= (map ? map->hash_size : object ? object->shape->prop_hash_mask + 1 : rt->atom_hash_size))
        return -1;
    int length = 0;
    if (map) {
        for (JSMapRecord *record = map->hash_table[bucket]; record; record = record->hash_next)
            length++;
    } else if (object) {
        for (uint32_t index = object->shape->hash_table[bucket]; index; index = get_shape_prop(object->shape)[index - 1].hash_next)
            length++;
    } else {
        for (uint32_t index = rt->atom_hash[bucket]; index; index = rt->atom_array[index]->hash_next)
            length++;
    }
    return length;
}
