apiVersion: shoal.dev/v1
kind: Job
metadata: {name: translated}
spec: {source: ./app.wasm, suspend: true, retries: 0, env: {TZ: Europe/Berlin}, resources: {cpuTime: 30s, memory: 64Mi}}
