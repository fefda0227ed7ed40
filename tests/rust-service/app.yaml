apiVersion: shoal.dev/v1
kind: App
metadata: {name: service}
spec:
  vars: {postgres: {}, redis: {}, tls: {}, password: {}, release: {}}
  rollout: {autoRollback: false}
  components:
    web:
      source: ./app.wasm
      listen: {port: 3000}
      scale: {replicas: 1}
      files: [{from: ./authority.pem, to: /app/static/authority.pem}, {from: ./authority.pem, to: /app/oldest/static/authority.pem}]
      volume: {to: service, paths: {data: /app/data}}
      env:
        DATABASE_URL: postgres://postgres:${var.password}@localhost:${var.postgres}/postgres?sslmode=disable
        REDIS_URL: redis://localhost:${var.redis}
        SSL_CERT_FILE: static/authority.pem
        RELEASE: ${var.release}
      egress:
        allow:
          - tcp://localhost:${var.postgres}
          - tcp://127.0.0.1:${var.postgres}
          - tcp://localhost:${var.redis}
          - tcp://127.0.0.1:${var.redis}
          - tcp://localhost:${var.tls}
          - tcp://127.0.0.1:${var.tls}
      links: {http: {grpc: {to: peers/grpc}, abrupt: {to: peers/abrupt}}}
      routes: [{host: service.localhost}]
---
apiVersion: shoal.dev/v1
kind: App
metadata: {name: peers}
spec:
  vars: {tls: {}, release: {}}
  components:
    grpc:
      source: ./app.wasm
      listen: {port: 50051, protocol: http2}
      scale: {replicas: 1}
      reuse: {keepRunning: true}
      args: [grpc]
      env: {RELEASE: "${var.release}"}
    abrupt:
      source: ./app.wasm
      listen: {port: 3000}
      scale: {replicas: 1}
      args: [abrupt]
      env: {RELEASE: "${var.release}"}
      egress: {allow: ["tcp://localhost:${var.tls}", "tcp://127.0.0.1:${var.tls}"]}
      routes: [{host: abrupt.localhost}]
---
apiVersion: shoal.dev/v1
kind: Volume
metadata: {name: service}
spec: {maxBytes: 16Mi}
