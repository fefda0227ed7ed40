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
      # Like a worker of gunicorn, a sandbox answers one request after the other and keeps its connections.
      reuse: {{mode: serial, sandboxes: 4, maxRequests: 0}}
      # These limits also apply to the import of the program.
      resources: {{memory: 192Mi, instanceMemory: 512Mi, reserve: 128Mi, cpuTime: 20s, queue: {{wait: 20s}}}}
      env: {env}
      routes: [{{host: {name}.localhost}}]
