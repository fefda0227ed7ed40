apiVersion: shoal.dev/v1
kind: App
metadata: {name: NAME}
spec:
  components:
    web:
      source: ./target/wasm32-wasip2/release/NAME.wasm
      build:
        command: cargo build --release --target wasm32-wasip2 --target-dir target
        watch: [src, Cargo.toml]
      env: {GREETING: Hello}
      routes: [{host: NAME.localhost}]
