# A release with a typo, after which `api` fails every report: shoal apply -f app.yaml --overlay broken-api.yaml
kind: App
metadata: {name: drones}
spec:
  components:
    api:
      env: {TOPIC: postions}
