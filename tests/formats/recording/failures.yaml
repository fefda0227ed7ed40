# Applied twice: as `failures-embedded`, and as `failures-external` with a provider.
apiVersion: shoal.dev/v1
kind: Queue
metadata: {name: failures-$name}
spec:
  $provider
  topics: {orders: {maxBytes: 1Mi}}
