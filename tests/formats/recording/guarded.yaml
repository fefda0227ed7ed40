# Applied three times: with a route that passes no middleware, with the middleware, and with another name for its target.
apiVersion: shoal.dev/v1
kind: App
metadata: {name: guarded}
spec:
  rollout: {watch: 0s}
  components:
    front: {source: ./wiki-login.wasm, env: {USER: ana, PASSWORD: secret}, routes: [{host: $front}], next: $page}
    $page: {source: ./wiki-web.wasm, uses: {"acme:markdown": ./wiki-markdown.wasm}, routes: [$routes]}
