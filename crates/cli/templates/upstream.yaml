apiVersion: shoal.dev/v1
kind: App
metadata: {{name: "{name}"}}
spec:
  components:
    web:
      # Every node that runs this component must reach the target. On a node, 127.0.0.1 is that node.
      upstream: {{targets: [{target}]}}
      routes: [{{host: {name}.localhost}}]
