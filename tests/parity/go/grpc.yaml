# tonic.wasm is the program in tests/rust-service.
apiVersion: shoal.dev/v1
kind: App
metadata: {name: rpc}
spec:
  vars: {gateway: {}}
  components:
    go:
      source: ./rpc.wasm
      listen: {port: 50051, protocol: http2}
      routes: [{host: go.localhost}]
      reuse: {mode: concurrent, sandboxes: 1, maxConcurrent: 10, maxRequests: 0, keepRunning: true}
      scale: {replicas: 1}
      placement: {nodeSelector: {node: node-a}}
    go-client:
      source: ./rpc.wasm
      args: [client]
      routes: [{host: go-client.localhost}]
      reuse: {mode: concurrent}
      scale: {replicas: 1}
      placement: {nodeSelector: {node: node-a}}
      links: {http: {go: {to: go}, tonic: {to: tonic}}}
      egress: {allow: ["tcp://${var.gateway}"]}
    tonic:
      source: ./tonic.wasm
      listen: {port: 50051, protocol: http2}
      args: [grpc]
      scale: {replicas: 1}
      placement: {nodeSelector: {node: node-b}}
    tonic-client:
      source: ./tonic.wasm
      listen: {port: 3000}
      routes: [{host: tonic-client.localhost}]
      scale: {replicas: 1}
      placement: {nodeSelector: {node: node-b}}
      links: {http: {go: {to: go}}}
