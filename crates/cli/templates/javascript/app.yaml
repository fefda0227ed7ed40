apiVersion: shoal.dev/v1
kind: App
metadata: {name: NAME}
spec:
  components:
    web:
      source: ./app.wasm
      build:
        command: (test -d node_modules || npm install --no-audit --no-fund) && npm run build
        watch: [app.js, greet.js, package.json]
      env: {GREETING: Hello}
      routes: [{host: NAME.localhost}]
