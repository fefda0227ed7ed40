apiVersion: shoal.dev/v1
kind: App
metadata: {name: shop}
spec:
  components:
    web:
      source: ./hello.wasm
      routes: [{host: shop.localhost}]
      triggers: {cron: {schedule: "0 3 1 1 *", path: /cleanup}}
    mailer:
      source: ./hello.wasm
      triggers: {messages: {from: shop, topic: orders, deadLetter: dead}}
