apiVersion: shoal.dev/v1
kind: App
metadata: {{name: "{name}"}}
spec:
  components:
    web:
      source: ./app.wasm
      build:
        # With --preload, the top level runs once on each node, and sandboxes start from a copy of its memory.
        command: {command}
        watch: {watch}
      # Like a process of Node.js, a sandbox answers many requests and keeps its connections.
      reuse: {{mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}}
      # What the program reads while it runs. For it this directory is /app.
      files: [{files}]
      env: {{NODE_ENV: production{settings}}}
      routes: [{{host: {name}.localhost}}]
