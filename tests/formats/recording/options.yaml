# What release 0.3 added to manifests, and a Job whose failed run keeps its last lines.
apiVersion: shoal.dev/v1
kind: App
metadata: {name: options}
spec:
  components:
    web:
      source: ./notes.wasm
      resources: {reserve: 16Mi}
      placement: {regions: all}
      routes: [{host: options.localhost, path: "/:key", parameters: true}]
      links: {store: {notes: {to: embedded, bucket: notes, reads: local, maxAge: 1m}}}
---
apiVersion: shoal.dev/v1
kind: Job
metadata: {name: report}
spec: {source: ./task.wasm, args: [print, last-words, exit, 3], retries: 0, suspend: true}
