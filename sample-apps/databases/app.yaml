apiVersion: shoal.dev/v1
kind: App
metadata: {name: databases}
spec:
  components:
    web:
      source: ./target/databases.wasm
      build: {command: shoal componentize . --to target/databases.wasm, watch: [src, Cargo.*]}
      listen: {port: 8080}
      routes: [{host: databases.localhost, path: /}]
      env:
        DATABASE_URL: postgres://postgres@localhost:5432/postgres
        REDIS_URL: redis://localhost:6379
      # A host name that resolves to loopback also needs a rule for that address.
      egress: {allow: ["tcp://localhost:5432", "tcp://127.0.0.1:5432", "tcp://localhost:6379", "tcp://127.0.0.1:6379"]}
