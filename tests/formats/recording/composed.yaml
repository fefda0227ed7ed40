# What release 0.6 added to manifests.
apiVersion: shoal.dev/v1
kind: App
metadata: {name: composed}
spec:
  components:
    login:
      source: ./wiki-login.wasm
      env: {USER: ana, PASSWORD: secret}
      routes: [{host: wiki.localhost}]
      next: wiki
    wiki:
      source: ./wiki-web.wasm
      uses: {"acme:markdown": ./wiki-markdown.wasm}
    server:
      source: ./listener.wasm
      listen: {port: 8080}
      env: {GREETING: recorded-}
      routes:
        - {host: server.localhost, auth: {apiKeys: {secret: partners}}}
        - {host: server.localhost, path: /open, auth: none}
