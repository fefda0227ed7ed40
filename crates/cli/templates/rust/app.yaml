apiVersion: shoal.dev/v1
kind: App
metadata: {name: NAME}
spec:
  components:
    web:
      source: ./target/wasm32-wasip2/release/NAME.wasm
      build:
        command: sh build.sh
        watch: [src, Cargo.*]
      env: {GREETING: Hello}
      links:
        store:
          counters: {to: NAME, bucket: counters, access: write}
      routes: [{host: NAME.localhost}]
---
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: NAME}
spec:
  buckets:
    counters: {maxBytes: 1Mi}
