# Every region answers the API itself, also while it is cut off: shoal apply -f app.yaml --overlay regions.yaml
kind: App
metadata: {name: drones}
spec:
  components:
    api:
      placement: {regions: all}
      links:
        store:
          fleet: {reads: local}
          tracks: {reads: local}
          reports: {reads: local}
    web:
      placement: {regions: load}
