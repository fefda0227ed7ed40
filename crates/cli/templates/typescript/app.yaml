apiVersion: shoal.dev/v1
kind: App
metadata: {name: NAME}
spec:
  components:
    web:
      source: ./app.wasm
      build:
        # With --preload, the top level runs once on each node, and sandboxes start from a copy of its memory.
        command: shoal componentize src/app.ts --run check --preload
        watch: [src, package*.json]
      # Like a Node.js process, a sandbox answers many requests and keeps its connections.
      reuse: {mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}
      env: {NODE_ENV: production, GREETING: Hello}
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
