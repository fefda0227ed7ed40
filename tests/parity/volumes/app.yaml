# The program of each language runs as these Jobs. Every run has a new sandbox.
apiVersion: shoal.dev/v1
kind: Volume
metadata: {name: notes}
spec: {maxBytes: 8Mi}
---
apiVersion: shoal.dev/v1
kind: Job
metadata: {name: mounts}
spec:
  source: ./app.wasm
  suspend: true
  retries: 0
  resources: {cpuTime: 60s, memory: 128Mi}
  files: [{from: ./app.yaml, to: /srv/app.yaml}]
  volume: {to: notes, paths: {data: /app/data, media: /srv/www/media}}
---
apiVersion: shoal.dev/v1
kind: Job
metadata: {name: overlay}
spec:
  source: ./app.wasm
  suspend: true
  retries: 0
  resources: {cpuTime: 60s, memory: 128Mi}
  files: [{from: ./site, to: /app/site}]
  volume: {to: notes, paths: {project: /app}}
---
# It sees the overlay's directory of the Volume without the packaged files.
apiVersion: shoal.dev/v1
kind: Job
metadata: {name: beneath}
spec:
  source: ./app.wasm
  suspend: true
  retries: 0
  resources: {cpuTime: 60s, memory: 128Mi}
  volume: {to: notes, paths: {project: /project}}
