/* Sorts arrays in the order of V8. Programs rely on it with comparators that the standard leaves open, such as `a < b ? -1 : 0`. Like
   V8, this asks only whether a later element is less than an earlier element, and sorts short arrays by the same steps. */
#define SHOAL_SHORT_ARRAY 64

static bool shoal_is_less(ValueSlot *later, ValueSlot *earlier, struct array_sort_context *order)
{
    return js_array_cmp_generic(later, earlier, order) < 0;
}

/* Returns the length of the ascending or descending start of the array, which is ascending afterwards. */
static size_t shoal_first_run(ValueSlot *slots, size_t count, struct array_sort_context *order)
{
    bool is_descending = shoal_is_less(&slots[1], &slots[0], order);
    size_t length = 2;
    while (length < count && shoal_is_less(&slots[length], &slots[length - 1], order) == is_descending)
        length++;
    for (size_t low = 0, high = length - 1; is_descending && low < high; low++, high--) {
        ValueSlot swapped = slots[low];
        slots[low] = slots[high];
        slots[high] = swapped;
    }
    return length;
}

static void shoal_insertion_sort(ValueSlot *slots, size_t count, struct array_sort_context *order)
{
    for (size_t next = count < 2 ? count : shoal_first_run(slots, count, order); next < count; next++) {
        size_t low = 0, high = next;
        while (low < high) {
            size_t middle = low + (high - low) / 2;
            if (shoal_is_less(&slots[next], &slots[middle], order))
                high = middle;
            else
                low = middle + 1;
        }
        ValueSlot inserted = slots[next];
        memmove(&slots[low + 1], &slots[low], (next - low) * sizeof(*slots));
        slots[low] = inserted;
    }
}

/* `spare` has room for half of the slots. */
static void shoal_merge_sort(ValueSlot *slots, size_t count, ValueSlot *spare, struct array_sort_context *order)
{
    size_t half = count / 2, left = 0, right = half, merged = 0;
    if (count < SHOAL_SHORT_ARRAY) {
        shoal_insertion_sort(slots, count, order);
        return;
    }
    shoal_merge_sort(slots, half, spare, order);
    shoal_merge_sort(slots + half, count - half, spare, order);
    if (!shoal_is_less(&slots[half], &slots[half - 1], order))
        return;
    memcpy(spare, slots, half * sizeof(*slots));
    while (left < half && right < count)
        slots[merged++] = shoal_is_less(&slots[right], &spare[left], order) ? slots[right++] : spare[left++];
    memcpy(&slots[merged], &spare[left], (half - left) * sizeof(*slots));
}

static void shoal_sort(ValueSlot *slots, size_t count, struct array_sort_context *order)
{
    ValueSlot *spare = NULL;
    if (count >= SHOAL_SHORT_ARRAY && !(spare = js_malloc(order->ctx, count / 2 * sizeof(*slots)))) {
        order->exception = 1;
        return;
    }
    shoal_merge_sort(slots, count, spare, order);
    js_free(order->ctx, spare);
}

