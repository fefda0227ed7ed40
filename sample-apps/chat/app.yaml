apiVersion: shoal.dev/v1
kind: App
metadata: {name: chat}
spec:
  components:
    web:
      source: ../target/wasm32-wasip2/release/chat.wasm
      build: {command: cargo xtask guests chat, dir: ../.., watch: [sample-apps/chat/src]}
      routes:
      - {host: chat.localhost, path: /}
      - {host: chat.localhost, path: /ws, websocket: true}
