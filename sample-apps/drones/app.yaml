# drone -> api -> queue -> processor -> store -> cache -> web -> browser
apiVersion: shoal.dev/v1
kind: App
metadata: {name: drones}
spec:
  components:
    web:
      source: ../target/wasm32-wasip2/release/drones_web.wasm
      build: {command: cargo xtask guests drones-web, dir: ../.., watch: [sample-apps/drones/web, sample-apps/drones/shared]}
      routes: [{host: drones.localhost, maxBody: 1Ki}]
      scale: {min: 2, max: 9}
      resources: {instanceMemory: 128Mi}
      links:
        http: {cache: {to: cache}}
        store: {users: {to: fleet, bucket: users, access: write}}
    cache:
      source: ../target/wasm32-wasip2/release/drones_cache.wasm
      build: {command: cargo xtask guests drones-cache, dir: ../.., watch: [sample-apps/drones/cache, sample-apps/drones/shared]}
      # One sandbox that is never replaced keeps the positions in its memory. The second instance takes over when a machine fails.
      reuse: {mode: concurrent, sandboxes: 1, maxConcurrent: 100, maxRequests: 0}
      scale: {replicas: 2}
      resources: {instanceMemory: 128Mi}
      links:
        store: {fleet: {to: fleet, bucket: positions}}
        queue: {telemetry: {to: telemetry, topics: [positions, dead]}}
    api:
      source: ../target/wasm32-wasip2/release/drones_api.wasm
      build: {command: cargo xtask guests drones-api, dir: ../.., watch: [sample-apps/drones/api, sample-apps/drones/shared]}
      routes: [{host: drones.localhost, path: /v1, maxBody: 16Ki}]
      secrets: {DRONE_KEY: {secret: drone-key, key: key}}
      reuse: {mode: concurrent, maxRequests: 10000}
      # A low target and a short wait, so that a few hundred drones make the scaling visible.
      scale: {min: 2, max: 9, target: {concurrency: 8}, stabilize: {down: 10s}}
      resources: {instanceMemory: 128Mi}
      links:
        queue: {telemetry: {to: telemetry, topics: [positions]}}
        store:
          fleet: {to: fleet, bucket: positions}
          tracks: {to: fleet, bucket: tracks}
          reports: {to: fleet, bucket: reports}
          users: {to: fleet, bucket: users, access: write}
    processor:
      source: ../target/wasm32-wasip2/release/drones_processor.wasm
      build: {command: cargo xtask guests drones-processor, dir: ../.., watch: [sample-apps/drones/processor, sample-apps/drones/shared]}
      triggers: {messages: {from: telemetry, topic: positions, deadLetter: dead}}
      reuse: {mode: concurrent, maxRequests: 10000}
      scale: {min: 1, max: 9, target: {concurrency: 8}, stabilize: {down: 10s}}
      # The messages of a failed machine are delivered again soon after `timeout`.
      # A backlog has many reports of one drone, and the more of them are processed at once, the more compare-and-swaps fail.
      resources: {instanceMemory: 128Mi, timeout: 6s, maxInFlight: 16}
      links:
        store:
          fleet: {to: fleet, bucket: positions, access: write}
          tracks: {to: fleet, bucket: tracks, access: write}
---
apiVersion: shoal.dev/v1
kind: Queue
metadata: {name: telemetry}
spec:
  topics:
    positions: {retention: 1h}
    dead: {retention: 7d}
---
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: fleet}
spec:
  buckets:
    positions: {ttl: 1h, maxBytes: 16Mi}
    tracks: {ttl: 10m}
    users: {maxBytes: 8Mi}
    reports: {ttl: 30d, maxBytes: 1Mi}
---
apiVersion: shoal.dev/v1
kind: Secret
metadata: {name: drone-key}
spec: {data: {key: {fromFile: ./drone-key.txt}}}
