apiVersion: shoal.dev/v1
kind: App
metadata: {name: sockets}
spec:
  vars: {gateway: {}, release: {}}
  components:
    chat:
      source: ./chat.wasm
      listen: {port: 3000}
      routes: [{host: chat.localhost}]
      reuse: {mode: concurrent, sandboxes: 1, maxConcurrent: 10, maxRequests: 0, keepRunning: true}
      scale: {replicas: 1}
      env: {PEER: "${var.gateway}", RELEASE: "${var.release}"}
      egress: {allow: ["tcp://${var.gateway}"]}
    server:
      source: ./rpc.wasm
      listen: {port: 50051, protocol: http2}
      reuse: {mode: concurrent}
    client:
      source: ./rpc.wasm
      args: [client]
      routes: [{host: client.localhost}]
      links: {http: {server: {to: server}}}
      reuse: {mode: concurrent}
