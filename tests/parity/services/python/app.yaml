apiVersion: shoal.dev/v1
kind: App
metadata: {name: services}
spec:
  vars: {pooler: {}, endpoint: {}, bucket: {}, key: {}, secret: {}}
  components:
    web:
      source: ./app.wasm
      reuse: {mode: serial, sandboxes: 4, maxRequests: 0}
      scale: {replicas: 1}
      resources: {memory: 192Mi, instanceMemory: 512Mi, cpuTime: 2m, timeout: 3m, queue: {wait: 3m}}
      env:
        DATABASE_URL: "postgres://shoal:secret@${var.pooler}/shop"
        S3_ENDPOINT: "${var.endpoint}"
        S3_BUCKET: "${var.bucket}"
        AWS_REGION: us-east-1
        AWS_ACCESS_KEY_ID: "${var.key}"
        AWS_SECRET_ACCESS_KEY: "${var.secret}"
        AWS_EC2_METADATA_DISABLED: "true"
      egress: {allow: ["tcp://${var.pooler}", "${var.endpoint}"]}
      routes: [{host: localhost}]
