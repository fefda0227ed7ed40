module translated

go 1.24

require modernc.org/libc v1.0.0

replace modernc.org/libc => ./libc
