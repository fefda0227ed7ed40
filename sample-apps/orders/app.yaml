apiVersion: shoal.dev/v1
kind: App
metadata: {name: orders}
spec:
  defaults:
    source: ../target/wasm32-wasip2/release/orders.wasm
    build: {command: cargo xtask guests orders, dir: ../.., watch: [sample-apps/orders/src]}
  components:
    web:
      routes: [{host: orders.localhost, path: /}]
      links: {queue: {queue: {to: orders, topics: [placed]}}}
    consumer:
      scale: {min: 0, max: 10}
      triggers: {messages: {from: orders, topic: placed, deadLetter: dead}}
      links: {store: {done: {to: orders, bucket: done, access: write}}}
---
apiVersion: shoal.dev/v1
kind: Queue
metadata: {name: orders}
spec:
  topics:
    placed: {maxBytes: 16Mi}
    dead: {maxBytes: 16Mi, retention: 7d}
---
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: orders}
spec:
  buckets:
    done: {maxBytes: 16Mi}
