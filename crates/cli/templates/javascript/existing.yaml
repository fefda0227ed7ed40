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
      # These limits also apply to the start of the program. Argon2 alone can take 64Mi.
      resources: {{memory: 192Mi, cpuTime: 20s, queue: {{wait: 20s}}}}
      # The files that the program reads at run time. Its working directory is /app.
      files: [{files}]
      env: {env}{args}
      routes: [{{host: {name}.localhost}}]
