apiVersion: shoal.dev/v1
kind: App
metadata: {name: NAME}
spec:
  components:
    web:
      source: ./app.wasm
      build:
        command: shoal componentize ./src
        watch: [src, go.*]
      # Like a process, a sandbox answers many requests and keeps its connections.
      reuse: {mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}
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
