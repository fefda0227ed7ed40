apiVersion: shoal.dev/v1
kind: Config
metadata: {name: colors}
spec: {data: {color: grün}}
---
apiVersion: shoal.dev/v1
kind: App
metadata: {name: site}
spec:
  components:
    web:
      source: ./site
      routes:
        - {host: site.localhost}
        - {host: partners.localhost, auth: {apiKeys: {secret: partners}}, rateLimit: {requests: 60000, every: 1m}}
---
apiVersion: shoal.dev/v1
kind: Job
metadata: {name: migrate}
spec:
  source: ./task.wasm
  args: [print, migrated, record, runs]
  links: {store: {runs: {to: embedded, bucket: runs, access: write}}}
