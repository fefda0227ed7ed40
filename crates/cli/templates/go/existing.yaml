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
      # Like a process, a sandbox answers many requests and keeps its connections.
      reuse: {{mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}}
      # What the program reads while it runs. For it this directory is /app.
      files: [{files}]
      routes: [{{host: {name}.localhost}}]
