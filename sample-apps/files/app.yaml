apiVersion: shoal.dev/v1
kind: Volume
metadata: {name: files}
spec:
  maxBytes: 64Mi
---
apiVersion: shoal.dev/v1
kind: App
metadata: {name: files}
spec:
  components:
    web:
      source: ../target/wasm32-wasip2/release/files.wasm
      build: {command: cargo xtask guests files, dir: ../.., watch: [sample-apps/files/src]}
      routes: [{host: files.localhost, path: /}]
      volume: {to: files, paths: {data: /data}}
