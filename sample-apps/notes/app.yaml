apiVersion: shoal.dev/v1
kind: App
metadata: {name: notes}
spec:
  components:
    web:
      source: ../target/wasm32-wasip2/release/notes.wasm
      build: {command: cargo xtask guests notes, dir: ../.., watch: [sample-apps/notes/src]}
      routes: [{host: notes.localhost, path: /}]
      links: {store: {notes: {to: notes, bucket: texts, access: write}}}
---
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: notes}
spec:
  buckets:
    texts: {maxBytes: 16Mi}
