apiVersion: shoal.dev/v1
kind: App
metadata: {name: realtime}
spec:
  vars: {port: {}, release: {}}
  components:
    web:
      source: ./app.wasm
      listen: {port: 3000}
      routes: [{host: realtime.localhost}]
      reuse: {mode: concurrent, sandboxes: 1, maxConcurrent: 10, maxRequests: 0, keepRunning: true}
      scale: {replicas: 1}
      resources: {memory: 192Mi, cpuTime: 1m, timeout: 2m, queue: {wait: 1m}}
      files: [{from: ./node_modules/socket.io/client-dist, to: /app/node_modules/socket.io/client-dist}]
      env: {PEER: "127.0.0.1:${var.port}", RELEASE: "${var.release}"}
      egress: {allow: ["tcp://127.0.0.1:${var.port}"]}
