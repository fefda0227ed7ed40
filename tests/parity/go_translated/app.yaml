apiVersion: shoal.dev/v1
kind: Volume
metadata: {name: translated}
spec: {maxBytes: 1Mi}
---
apiVersion: shoal.dev/v1
kind: Job
metadata: {name: translated}
spec:
  source: ./app.wasm
  suspend: true
  retries: 0
  env: {TZ: Europe/Berlin}
  resources: {cpuTime: 30s, memory: 64Mi}
  volume: {to: translated, paths: {data: /data}}
