apiVersion: shoal.dev/v1
kind: App
metadata: {name: files-$name}
spec:
  components:
    web:
      source: ./files.wasm
      routes: [{host: files-$name.localhost}]
      volume: {to: files-$name, paths: {data: /data}}
