# Without `deadLetter`, its topic keeps the messages that fail.
apiVersion: shoal.dev/v1
kind: App
metadata: {name: failures-$name}
spec:
  components:
    consumer:
      source: ./orders.wasm
      triggers: {messages: {from: failures-$name, topic: orders}}
