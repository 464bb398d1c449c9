# No request reaches these addresses: process.rs maps each to a sandbox.
apiVersion: v1
kind: Config
current-context: live
clusters:
- {name: live, cluster: {server: "http://live.invalid"}}
- {name: staging, cluster: {server: "http://staging.invalid"}}
contexts:
- {name: live, context: {cluster: live, namespace: shop}}
- {name: staging, context: {cluster: staging, namespace: shop}}
