;; Calls `set-many` once and returns without a response. Traps if the result is not the expected one.
(component
  (import "wasi:http/types@0.2.0" (instance $types
    (export "incoming-request" (type (sub resource)))
    (export "response-outparam" (type (sub resource)))))
  (alias export $types "incoming-request" (type $request))
  (alias export $types "response-outparam" (type $outparam))
  (import "wasi:keyvalue/store@0.2.0-draft" (instance $store
    (export "bucket" (type $bucket (sub resource)))
    (type $cases (variant (case "no-such-store") (case "access-denied") (case "other" string)))
    (export "error" (type $error (eq $cases)))
    (export "open" (func (param "identifier" string) (result (result (own $bucket) (error $error)))))))
  (alias export $store "bucket" (type $store-bucket))
  (alias export $store "error" (type $store-error))
  (import "wasi:keyvalue/batch@0.2.0-draft" (instance $batch
    (export "bucket" (type $bucket (eq $store-bucket)))
    (export "error" (type $error (eq $store-error)))
    (export "set-many" (func
      (param "bucket" (borrow $bucket)) (param "key-values" (list (tuple string (list u8)))) (result (result (error $error)))))))
  (core module $libc
    (memory (export "memory") 64)
    (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 256)))
  (core instance $libc (instantiate $libc))
  (alias core export $libc "memory" (core memory $memory))
  (alias core export $libc "realloc" (core func $realloc))
  (core func $open (canon lower (func $store "open") (memory $memory) (realloc $realloc)))
  (core func $set-many (canon lower (func $batch "set-many") (memory $memory) (realloc $realloc)))
  (core module $main
    (import "libc" "memory" (memory 64))
    (import "host" "open" (func $open (param i32 i32 i32)))
    (import "host" "set-many" (func $set-many (param i32 i32 i32 i32)))
    (data (i32.const 64) "k")
    (func (export "handle") (param i32 i32)
      (local $at i32)
      ;; The pairs begin at 1024. Each has the key at 64 and a value that begins at 0.
      (loop $pairs
        (i32.store offset=1024 (local.get $at) (i32.const 64))
        (i32.store offset=1028 (local.get $at) (i32.const 1))
        (i32.store offset=1036 (local.get $at) (i32.const VALUE_BYTES))
        (local.set $at (i32.add (local.get $at) (i32.const 16)))
        (br_if $pairs (i32.lt_u (local.get $at) (i32.mul (i32.const PAIRS) (i32.const 16)))))
      (call $open (i32.const 0) (i32.const 0) (i32.const 0))
      (call $set-many (i32.load (i32.const 4)) (i32.const 1024) (i32.const PAIRS) (i32.const 16))
      (if (i32.ne (i32.load8_u (i32.const 16)) (i32.const IS_ERROR)) (then unreachable))))
  (core instance $main (instantiate $main
    (with "libc" (instance $libc))
    (with "host" (instance (export "open" (func $open)) (export "set-many" (func $set-many))))))
  (func $handle (param "request" (own $request)) (param "response-out" (own $outparam))
    (canon lift (core func $main "handle")))
  (instance $handler (export "handle" (func $handle)))
  (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))
