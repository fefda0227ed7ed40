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
      # The files that the program reads at run time. Its working directory is /app.
      files: [{files}]
      env: {env}
      routes: [{{host: {name}.localhost}}]
