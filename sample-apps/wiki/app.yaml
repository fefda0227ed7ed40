# browser -> login -> web, which calls the library markdown
apiVersion: shoal.dev/v1
kind: App
metadata: {name: wiki}
spec:
  components:
    login:
      source: ../target/wasm32-wasip2/release/wiki_login.wasm
      build: {command: cargo xtask guests wiki-login, dir: ../.., watch: [sample-apps/wiki/login]}
      routes: [{host: wiki.localhost}]
      env: {USER: ana}
      secrets: {PASSWORD: {secret: wiki, key: password}}
      next: web
    web:
      source: ../target/wasm32-wasip2/release/wiki-web.wasm
      build: {command: cargo xtask guests wiki-web, dir: ../.., watch: [sample-apps/wiki/web, sample-apps/wiki/wit]}
      uses:
        acme:markdown:
          source: ../target/wasm32-wasip2/release/wiki_markdown.wasm
          build: {command: cargo xtask guests wiki-markdown, dir: ../.., watch: [sample-apps/wiki/markdown, sample-apps/wiki/wit]}
---
apiVersion: shoal.dev/v1
kind: Secret
metadata: {name: wiki}
spec: {data: {password: {fromFile: ./password.txt}}}
