apiVersion: shoal.dev/v1
kind: App
metadata: {name: sockets}
spec:
  vars: {port: {}, release: {}}
  components:
    chat:
      source: ./chat.wasm
      listen: {port: 3000}
      routes: [{host: chat.localhost}, {host: localhost}]
      reuse: {mode: concurrent, sandboxes: 1, maxConcurrent: 10, maxRequests: 0, keepRunning: true}
      scale: {replicas: 1}
      env: {PEER: "127.0.0.1:${var.port}", RELEASE: "${var.release}"}
      egress: {allow: ["tcp://127.0.0.1:${var.port}", "tcp://localhost:${var.port}"]}
