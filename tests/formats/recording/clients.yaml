# Only for the wire samples; applied after the files are saved.
apiVersion: shoal.dev/v1
kind: App
metadata: {name: clients}
spec:
  components:
    notes:
      source: ./notes.wasm
      scale: {min: 1, max: 2}
      routes: [{host: notes.localhost}]
      links: {store: {notes: {to: embedded, bucket: notes, access: write}}}
    orders:
      source: ./orders.wasm
      routes: [{host: orders.localhost}]
      links: {queue: {queue: {to: embedded, topics: [orders]}}}
