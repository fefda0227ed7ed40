apiVersion: shoal.dev/v1
kind: App
metadata: {name: parity}
spec:
  vars: {peer: {}, postgres: {}, closed: {}}
  components:
    web:
      source: ./app.wasm
      reuse: {mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}
      scale: {replicas: 1}
      resources: {cpuTime: 1m, timeout: 2m, queue: {wait: 1m}}
      files: [{from: ./public, to: /app/public}, {from: ./authority.pem, to: /app/authority.pem}]
      env:
        SECRET: from the manifest
        TZ: Europe/Berlin
        PORT: "3000"
        PEER: "127.0.0.1:${var.peer}"
        CLOSED: "127.0.0.1:${var.closed}"
        DATABASE: "localhost:${var.postgres}"
        SSL_CERT_FILE: authority.pem
      egress:
        allow:
          - "http://127.0.0.1:${var.peer}"
          - "http://127.0.0.1:${var.closed}"
          - "tcp://127.0.0.1:${var.peer}"
          - "tcp://127.0.0.1:${var.closed}"
          - "tcp://localhost:${var.postgres}"
          - "tcp://127.0.0.1:${var.postgres}"
      routes: [{host: localhost, maxBody: 25Mi}]
    wrapped:
      source: ./app.wasm
      reuse: {mode: concurrent, sandboxes: 1, maxConcurrent: 50, maxRequests: 0}
      scale: {replicas: 1}
      resources: {cpuTime: 1m, timeout: 2m, queue: {wait: 1m}}
      env: {WRAP: "true", PORT: "3000", PEER: "127.0.0.1:${var.peer}"}
      egress: {allow: ["http://127.0.0.1:${var.peer}"]}
      routes: [{host: wrapped.localhost}]
---
apiVersion: shoal.dev/v1
kind: Job
metadata: {name: tasks}
spec: {source: ./app.wasm, suspend: true, retries: 0, resources: {cpuTime: 5s}}
