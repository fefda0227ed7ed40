apiVersion: shoal.dev/v1
kind: App
metadata: {name: $name}
spec:
  components:
    consumer:
      source: ./orders.wasm
      triggers: {messages: {from: $name, topic: orders, deadLetter: dead}}
      links: {store: {done: {to: $name, bucket: done, access: write}}}
