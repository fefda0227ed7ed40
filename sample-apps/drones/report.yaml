# Sums up the fleet every night. It needs the Store of app.yaml; `shoal job run drones-report` runs it now.
apiVersion: shoal.dev/v1
kind: Job
metadata: {name: drones-report}
spec:
  source: ../target/wasm32-wasip2/release/drones_report.wasm
  build: {command: cargo xtask guests drones-report, dir: ../.., watch: [sample-apps/drones/report, sample-apps/drones/shared]}
  schedule: {cron: "0 3 * * *", timeZone: Europe/Berlin}
  timeout: 5m
  links:
    store:
      fleet: {to: fleet, bucket: positions}
      reports: {to: fleet, bucket: reports, access: write}
