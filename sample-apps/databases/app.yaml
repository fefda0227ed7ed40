apiVersion: shoal.dev/v1
kind: App
metadata: {name: databases}
spec:
  components:
    web:
      source: ../target/wasm32-wasip2/release/databases.wasm
      build: {command: cargo xtask guests databases, dir: ../.., watch: [sample-apps/databases/src]}
      routes: [{host: databases.localhost, path: /}]
      reuse: {mode: serial}
      env:
        DATABASE_URL: postgres://postgres@127.0.0.1:5432/postgres
        REDIS_URL: redis://127.0.0.1:6379
      egress: {allow: ["tcp://127.0.0.1:5432", "tcp://127.0.0.1:6379"]}
