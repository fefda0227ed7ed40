apiVersion: shoal.dev/v1
kind: App
metadata: {name: helpdesk}
spec:
  vars:
    database: {default: "127.0.0.1:5432"}
  components:
    web:
      source: ./app.wasm
      build:
        command: shoal componentize src/app.ts --run check
        watch: [src, package.json]
      reuse: {mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}
      scale: {max: 4}
      secrets: {DATABASE_URL: {secret: helpdesk, key: url}}
      egress: {allow: ["tcp://${var.database}"]}
      routes: [{host: helpdesk.localhost, maxBody: 2Mi}]
