# Applied twice: as `embedded`, and as `external` with a provider.
apiVersion: shoal.dev/v1
kind: Store
metadata: {name: $name}
spec:
  $provider
  buckets: {notes: {maxBytes: 1Mi}, done: {maxBytes: 1Mi}, runs: {maxBytes: 1Mi}, scratch: {maxBytes: 1Mi}}
---
apiVersion: shoal.dev/v1
kind: Queue
metadata: {name: $name}
spec:
  $provider
  topics: {orders: {maxBytes: 1Mi}, dead: {maxBytes: 1Mi}}
