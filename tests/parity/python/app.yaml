apiVersion: shoal.dev/v1
kind: App
metadata: {name: parity}
spec:
  vars: {peer: {}, postgres: {}, redis: {}, authority: {}, interface: {}}
  components:
    web:
      source: ./app.wasm
      reuse: {mode: serial, sandboxes: 2, maxRequests: 0}
      scale: {replicas: 1}
      resources: {memory: 256Mi, instanceMemory: 512Mi, cpuTime: 2m, timeout: 3m, queue: {wait: 3m}}
      files: [{from: ./private.env, to: /app/private.env}, {from: ./words.db, to: /app/words.db}]
      env:
        INTERFACE: "${var.interface}"
        SECRET: from the manifest
        PEER: "http://127.0.0.1:${var.peer}"
        POSTGRES_PORT: "${var.postgres}"
        REDIS_PORT: "${var.redis}"
        AUTHORITY: "${var.authority}"
      egress:
        allow:
          - "http://127.0.0.1:${var.peer}"
          - "http://127.0.0.1:1"
          - "tcp://localhost:${var.postgres}"
          - "tcp://127.0.0.1:${var.postgres}"
          - "tcp://127.0.0.1:${var.redis}"
      routes: [{host: localhost, maxBody: 25Mi}]
