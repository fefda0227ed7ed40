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
      # Like a worker of gunicorn, a sandbox answers one request after the other and keeps its connections.
      reuse: {{mode: serial, sandboxes: 4, maxRequests: 0}}
      # The first request of a sandbox also imports the program.
      resources: {{memory: 192Mi, instanceMemory: 512Mi, reserve: 128Mi, cpuTime: 20s, queue: {{wait: 20s}}}}
      env: {env}
      routes: [{{host: {name}.localhost}}]
