apiVersion: shoal.dev/v1
kind: App
metadata: {name: calls-js}
spec:
  components:
    web:
      source: ../target/languages/calls-js.wasm
      build: {command: cargo xtask guests --languages calls-js, dir: ../.., watch: [sample-apps/calls-js]}
      routes: [{host: calls-js.localhost, path: /}]
      links:
        store: {store: {to: calls-js, bucket: values, access: write}}
        queue: {queue: {to: calls-js, topics: [events]}}
---
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: calls-js}
spec:
  buckets:
    values: {maxBytes: 1Mi}
---
apiVersion: shoal.dev/v1
kind: Queue
metadata: {name: calls-js}
spec:
  topics:
    events: {maxBytes: 1Mi}
