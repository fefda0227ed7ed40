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
      {settings}
      routes: [{{host: {host}{route_limits}}}]
