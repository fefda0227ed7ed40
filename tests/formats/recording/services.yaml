# What release 0.4 added to manifests. Nothing connects to these URLs: no test logs in, and the upstream has no instance.
apiVersion: shoal.dev/v1
kind: Cluster
metadata: {name: cluster}
spec:
  logins:
    - {name: ci, issuer: "https://127.0.0.1:25998", audience: shoal, claims: {project_id: 20}, role: deployer, namespace: default}
---
apiVersion: shoal.dev/v1
kind: App
metadata: {name: services}
spec:
  components:
    legacy:
      upstream: {targets: ["https://127.0.0.1:25999"], hostHeader: target, protocol: http2}
      scale: {replicas: 0}
      routes: [{host: legacy.localhost}]
    pages:
      source: ./site
      files: [{from: ./site/style.css, to: /www/added.css}]
      routes: [{host: pages.localhost}]
