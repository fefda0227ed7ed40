apiVersion: shoal.dev/v1
kind: App
metadata: {{name: "{name}"}}
spec:{rollout}
  components:
    web:
      source: ./app.wasm
      build:
        command: {command}
        watch: {watch}
      {reuse}
      # These limits also apply to the import of the program.
      resources: {{{memory}, reserve: 128Mi, cpuTime: 20s, queue: {{wait: 20s}}}}
      env: {env}
      routes: [{{host: {name}.localhost}}]
