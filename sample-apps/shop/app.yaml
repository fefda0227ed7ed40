# Needs its keys first: printf 'one\ntwo' | shoal secret set shop key next-key
apiVersion: shoal.dev/v1
kind: App
metadata: {name: shop}
spec:
  vars:
    release: {default: first, description: What /api/release answers.}
  components:
    site:
      source: ./site
      scale: {replicas: 2}
      routes: [{host: shop.localhost}]
    api:
      source: ../target/languages/shop.wasm
      build: {command: cargo xtask guests --languages shop, dir: ../.., watch: [sample-apps/shop/app.js]}
      env: {RELEASE: "${var.release}"}
      secrets: {KEY: {secret: shop, key: key}, NEXT_KEY: {secret: shop, key: next-key}}
      scale: {min: 2, max: 6, target: {concurrency: 10}, stabilize: {down: 15s}}
      routes: [{host: shop.localhost, path: /api}]
      links:
        store: {orders: {to: shop, bucket: orders, access: write}}
        queue: {queue: {to: shop, topics: [placed]}}
    shipper:
      source: ../target/languages/shop.wasm
      scale: {min: 0, max: 4}
      triggers: {messages: {from: shop, topic: placed, path: /ship, deadLetter: dead}}
      links: {store: {shipped: {to: shop, bucket: shipped, access: write}}}
---
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: shop}
spec:
  buckets: {orders: {}, shipped: {}, files: {maxBytes: 16Mi}}
---
apiVersion: shoal.dev/v1
kind: Queue
metadata: {name: shop}
spec:
  topics: {placed: {maxBytes: 16Mi}, dead: {maxBytes: 16Mi}}
