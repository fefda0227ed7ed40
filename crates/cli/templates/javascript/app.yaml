apiVersion: shoal.dev/v1
kind: App
metadata: {name: NAME}
spec:
  components:
    web:
      source: ./app.wasm
      build:
        command: sh build.sh
        watch: [src, package.json]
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
