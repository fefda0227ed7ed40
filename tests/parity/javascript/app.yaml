apiVersion: shoal.dev/v1
kind: App
metadata: {name: parity}
spec:
  vars: {peer: {}, postgres: {}, redis: {}, authority: {}}
  components:
    web:
      source: ./app.wasm
      reuse: {mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}
      scale: {replicas: 1}
      resources: {cpuTime: 1m, timeout: 2m, queue: {wait: 1m}}
      files: [{from: ./public, to: /app/public}]
      env:
        NODE_ENV: production
        SECRET: from the manifest
        PORT: "3000"
        ALLOW_OWN_PORT: "true"
        PEER: "http://127.0.0.1:${var.peer}"
        DATABASE_URL: "postgres://shoal:secret@localhost:${var.postgres}/postgres"
        REDIS_URL: "rediss://:secret@localhost:${var.redis}"
        AUTHORITY: "${var.authority}"
      egress:
        allow:
          - "http://127.0.0.1:${var.peer}"
          - "tcp://localhost:${var.postgres}"
          - "tcp://127.0.0.1:${var.postgres}"
          - "tcp://127.0.0.1:${var.redis}"
      routes: [{host: localhost, maxBody: 25Mi}]
