apiVersion: shoal.dev/v1
kind: App
metadata: {{name: "{name}"}}
spec:
  components:
    web:
      source: ./app.wasm
      build:
        command: {command}
        watch: {watch}
      # Like a process of Node.js, a sandbox answers many requests and keeps its connections.
      reuse: {{mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}}
      # What the program reads while it runs. For it this directory is /app.
      files: [{files}]
      env: {{NODE_ENV: production{settings}}}
      routes: [{{host: {name}.localhost}}]
