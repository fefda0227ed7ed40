apiVersion: shoal.dev/v1
kind: App
metadata: {name: NAME}
spec:
  components:
    web:
      source: ./app.wasm
      build:
        # With --preload, the top level runs once on each node, and sandboxes start from a copy of its memory.
        command: shoal componentize src/app.py --preload
        watch: [src, requirements.txt]
      # Like a Gunicorn worker, a sandbox answers one request at a time and keeps its connections.
      reuse: {mode: serial, sandboxes: 4, maxRequests: 0}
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
