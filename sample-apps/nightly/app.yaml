apiVersion: shoal.dev/v1
kind: App
metadata: {name: nightly}
spec:
  components:
    web:
      source: ../target/wasm32-wasip2/release/nightly.wasm
      build: {command: cargo xtask guests nightly, dir: ../.., watch: [sample-apps/nightly/src]}
      scale: {min: 0, max: 1}
      triggers: {cron: {schedule: "0 3 * * *", timeZone: Europe/Berlin, path: /cleanup}}
