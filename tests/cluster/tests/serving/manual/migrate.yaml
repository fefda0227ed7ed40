apiVersion: shoal.dev/v1
kind: Job
metadata: {name: migrate}
spec: {source: ./task.wasm, args: [print, migrated]}
