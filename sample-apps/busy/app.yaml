apiVersion: shoal.dev/v1
kind: App
metadata: {name: busy}
spec:
  components:
    web:
      source: ../target/wasm32-wasip2/release/busy.wasm
      build: {command: cargo xtask guests busy, dir: ../.., watch: [sample-apps/busy/src]}
      routes: [{host: busy.localhost, path: /}]
