apiVersion: shoal.dev/v1
kind: App
metadata: {name: settings}
spec:
  rollout: {steps: [{weight: 0}, {weight: 50}]}
  components:
    web:
      source: ./settings.wasm
      env: {EDITION: $edition}
      config: {config: colors}
      secrets: {PASSWORD: {secret: login, key: password}}
      routes: [{host: settings.localhost}]
      triggers: {cron: {schedule: "0 3 1 1 *", timeZone: Europe/Berlin, path: /cleanup}}
