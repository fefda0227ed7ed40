---
# It runs before each release that changes the code. For other commands: shoal job run {name}-manage -- COMMAND
apiVersion: shoal.dev/v1
kind: Job
metadata: {{name: "{name}-manage"}}
spec:
  source: ./manage.wasm
  build:
    command: shoal componentize manage.py --to manage.wasm{packages}
    watch: {watch}
  args: [migrate, --noinput]
  # The app is stopped during every attempt, and a failed migration needs a person.
  retries: 0
  resources: {{memory: 320Mi, cpuTime: 5m}}
  env: {env}
  {volume}
