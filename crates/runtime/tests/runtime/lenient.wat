;; Drops its request before the headers, traps unless 999 is a status and 1000 is none, and returns without an answer.
(component
  (import "wasi:http/types@0.2.0" (instance $types
    (export "fields" (type $fields (sub resource)))
    (export "incoming-request" (type $request (sub resource)))
    (export "outgoing-response" (type $response (sub resource)))
    (export "response-outparam" (type (sub resource)))
    (export "[method]incoming-request.headers" (func (param "self" (borrow $request)) (result (own $fields))))
    (export "[constructor]outgoing-response" (func (param "headers" (own $fields)) (result (own $response))))
    (export "[method]outgoing-response.set-status-code"
      (func (param "self" (borrow $response)) (param "status-code" u16) (result (result))))))
  (alias export $types "incoming-request" (type $request))
  (alias export $types "response-outparam" (type $outparam))

  (core func $headers (canon lower (func $types "[method]incoming-request.headers")))
  (core func $respond (canon lower (func $types "[constructor]outgoing-response")))
  (core func $set-status (canon lower (func $types "[method]outgoing-response.set-status-code")))
  (core func $drop-request (canon resource.drop $request))
  (core module $program
    (import "host" "headers" (func $headers (param i32) (result i32)))
    (import "host" "respond" (func $respond (param i32) (result i32)))
    (import "host" "set-status" (func $set-status (param i32 i32) (result i32)))
    (import "host" "drop-request" (func $drop-request (param i32)))
    (func (export "handle") (param $request i32) (param i32)
      (local $held i32)
      (local.set $held (call $headers (local.get $request)))
      (call $drop-request (local.get $request))
      (local.set $held (call $respond (local.get $held)))
      (if (call $set-status (local.get $held) (i32.const 999)) (then unreachable))
      (if (i32.eqz (call $set-status (local.get $held) (i32.const 1000))) (then unreachable))))
  (core instance $program (instantiate $program
    (with "host" (instance
      (export "headers" (func $headers))
      (export "respond" (func $respond))
      (export "set-status" (func $set-status))
      (export "drop-request" (func $drop-request))))))
  (func $handle (param "request" (own $request)) (param "response-out" (own $outparam)) (canon lift (core func $program "handle")))
  (instance $handler (export "handle" (func $handle)))
  (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))
