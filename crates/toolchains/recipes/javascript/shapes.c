// Inserted into quickjs.c. An object passes through one shape per property while it is built. QuickJS frees a shape with its last object,
// so every request would allocate and hash the same intermediate shapes again. This cache keeps them until the next garbage collection.

enum {
    SHOAL_SHAPES_MAX = 1024,
    // Larger objects are usually dictionaries, whose shapes do not recur.
    SHOAL_SHAPE_PROPERTIES_MAX = 32,
    // A full cache starts again after this many misses, because it may hold only the shapes of the top level.
    SHOAL_SHAPE_MISSES_MAX = 32 * SHOAL_SHAPES_MAX,
};

static struct { JSShape *kept[SHOAL_SHAPES_MAX]; uint32_t count, misses; } shoal_shapes;

static JSShape *js_dup_shape(JSShape *sh);
static void js_free_shape(JSRuntime *rt, JSShape *sh);

static void shoal_keep_shape(JSRuntime *rt, JSShape *shape)
{
    // Shapes of the build cannot be found with the hash keys of a sandbox.
    if (!rt->has_secret_keys || !shape->is_hashed || shape->prop_count > SHOAL_SHAPE_PROPERTIES_MAX)
        return;
    if (shoal_shapes.count < SHOAL_SHAPES_MAX)
        shoal_shapes.kept[shoal_shapes.count++] = js_dup_shape(shape);
    else
        shoal_shapes.misses++;
}

// This can free prototypes, so call it only where a garbage collection may run.
static void shoal_release_shapes(JSRuntime *rt)
{
    shoal_shapes.misses = 0;
    while (shoal_shapes.count > 0)
        js_free_shape(rt, shoal_shapes.kept[--shoal_shapes.count]);
}
