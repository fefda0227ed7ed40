# Applied twice: as `files-embedded`, and as `files-external` with a provider.
apiVersion: shoal.dev/v1
kind: Volume
metadata: {name: files-$name}
spec:
  $provider
  maxBytes: 1Mi
