# What the examples of the manual speak of, besides the app `shop` and its migration.
apiVersion: shoal.dev/v1
kind: Namespace
metadata: {name: team}
spec: {}
---
apiVersion: shoal.dev/v1
kind: App
metadata: {name: hello}
spec:
  components:
    web: {source: ./hello.wasm, routes: [{host: hello.localhost}]}
---
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: shop}
spec: {buckets: {carts: {maxBytes: 1Mi}}}
---
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: other}
spec: {buckets: {carts: {maxBytes: 1Mi}}}
---
apiVersion: shoal.dev/v1
kind: Queue
metadata: {name: shop}
spec: {topics: {orders: {maxBytes: 1Mi}, dead: {maxBytes: 1Mi}}}
