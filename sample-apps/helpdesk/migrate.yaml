apiVersion: shoal.dev/v1
kind: Job
metadata: {name: helpdesk-migrate}
spec:
  vars:
    database: {default: "127.0.0.1:5432"}
  source: ./migrate.wasm
  build: {command: shoal componentize src/migrate.ts --to migrate.wasm}
  secrets: {DATABASE_URL: {secret: helpdesk, key: url}}
  egress: {allow: ["tcp://${var.database}"]}
