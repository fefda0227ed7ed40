/* The exception that `longjmp` throws. The runtime in the C library only refers to it. */

__asm__(".globl __c_longjmp\n"
        ".hidden __c_longjmp\n"
        ".tagtype __c_longjmp i32\n"
        "__c_longjmp:\n");
