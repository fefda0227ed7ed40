;; Grows its memory to PAGES, traps unless its data is intact and all other bytes are zero, and then overwrites everything.
;; It sends no response.
(component
  (import "wasi:http/types@0.2.0" (instance $types
    (export "incoming-request" (type (sub resource)))
    (export "response-outparam" (type (sub resource)))))
  (alias export $types "incoming-request" (type $request))
  (alias export $types "response-outparam" (type $outparam))

  (core module $program
    (memory 4)
    (data (i32.const 0) "original")
    (func (export "handle") (param i32 i32) (local $at i32)
      (drop (memory.grow (i32.sub (i32.const PAGES) (memory.size))))
      (if (i64.ne (i64.load (i32.const 0)) (i64.const 0x6c616e696769726f)) (then unreachable))
      (local.set $at (i32.mul (memory.size) (i32.const 65536)))
      (loop $words
        (local.set $at (i32.sub (local.get $at) (i32.const 8)))
        (if (i64.ne (i64.load (local.get $at)) (i64.const 0)) (then unreachable))
        (br_if $words (i32.gt_u (local.get $at) (i32.const 8))))
      (memory.fill (i32.const 0) (i32.const 0xff) (i32.mul (memory.size) (i32.const 65536)))))
  (core instance $program (instantiate $program))
  (func $handle (param "request" (own $request)) (param "response-out" (own $outparam)) (canon lift (core func $program "handle")))
  (instance $handler (export "handle" (func $handle)))
  (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))
