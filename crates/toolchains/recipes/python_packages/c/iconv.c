/* The `iconv` of wasi-libc writes `*` for a character that the target encoding lacks. libxml2 needs the error of GNU's `iconv`, after
 * which it writes a character reference. */

#include <errno.h>
#include <iconv.h>

#define FAILED ((size_t)-1)

/* Converts one character at a time, and stops before a substitution. */
size_t exact_iconv(iconv_t converter, char **input, size_t *input_left, char **output, size_t *output_left) {
    size_t length = 1;
    while (input && *input && *input_left) {
        char *from = *input, *to = *output;
        size_t room = *output_left;
        size_t substituted = iconv(converter, &from, &length, &to, &room);
        if (substituted && substituted != FAILED) {
            errno = EILSEQ;
            return FAILED;
        }
        *input_left -= from - *input;
        *input = from;
        *output = to;
        *output_left = room;
        /* `length` is now the size of an incomplete character, or 0. */
        if (substituted == FAILED && (errno != EINVAL || length == *input_left)) {
            return FAILED;
        }
        length++;
    }
    return 0;
}
